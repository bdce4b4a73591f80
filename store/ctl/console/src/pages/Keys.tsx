// The key tree, next to the value and history of the selected key, or the changes of the selected prefix.
import { GitCompare, Pencil, Plus, Search, Trash2, Undo2, Upload } from "lucide-react";
import { use, useState, type ReactNode } from "react";
import { useGet, VIEWS, type Commit, type Range, type TreePage, type Version, type View } from "../api";
import { Author, Badge, CopyLink, Empty, Field, Loaded, Notice, Stale, Tabs, Time } from "../components/basics";
import { ChangeList } from "../components/ChangeList";
import { Code, Masked } from "../components/Code";
import { EditDialog, type Editing } from "../components/EditDialog";
import { DialogButton } from "../components/FormButton";
import { DeletePrefixDialog, ExportButton, ImportDialog } from "../components/Transfer";
import { Tree } from "../components/Tree";
import { OpenUndo } from "../components/UndoDialog";
import { Environment, readablePrefixes } from "../environment";
import { plural, size } from "../format";
import { go, link, useRoute } from "../route";

const REFRESH_MS = 2000;
const VIEW_NAMES = { yaml: "YAML", json: "JSON", text: "Text", hex: "Hex" };
const ENCODINGS: Record<Version["encoding"], [string, View]> = {
  protobuf: ["Kubernetes protobuf", "yaml"],
  cbor: ["Kubernetes CBOR", "yaml"],
  json: ["JSON", "json"],
  text: ["Text", "text"],
  binary: ["Binary", "hex"],
  encrypted: ["Encrypted by the API server", "hex"],
};

/** A revision of a key, with its time and author if it is still in the history. */
function Revision({ name, revision }: { name: string; revision: number }) {
  const commit = useGet<{ commit: Commit | null }>(
    "commit",
    { key: name, revision },
    { staleTime: Infinity, enabled: use(Environment).hasQuorum },
  ).data?.commit;
  return (
    <span className="actions">
      {revision}
      {commit?.time && (
        <>
          <span className="muted">
            <Time time={commit.time} />
          </span>
          <Author commit={commit} />
        </>
      )}
    </span>
  );
}

function History({ selection }: { selection: { key: string; prefix: boolean } }) {
  return use(Environment).hasQuorum ? <ChangeList selection={selection} /> : <Empty>The history needs a quorum.</Empty>;
}

function Value({
  name,
  version,
  onReveal,
  children,
}: {
  name: string;
  children: ReactNode;
  version: Version;
  onReveal: () => void;
}) {
  const route = useRoute();
  const available = VIEWS.filter((view) => version.views[view] !== null);
  const [encoding, preferred] = ENCODINGS[version.encoding];
  const view = available.find((view) => view === route.get("view")) ?? preferred;
  const facts = {
    Modified: <Revision name={name} revision={version.modRevision} />,
    Created: <Revision name={name} revision={version.createRevision} />,
    Version: version.version,
    "Value size": size(version.bytes),
  };
  return (
    <>
      <dl className="facts">
        {Object.entries(facts).map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
        <div>
          <dt>Lease</dt>
          <dd>
            {version.lease === null ? "None" : <a href={link("leases", { id: version.lease })}>{version.lease}</a>}
          </dd>
        </div>
      </dl>
      {version.masked && <Masked onReveal={onReveal} />}
      <section className="card" aria-label="Content">
        <header>
          <Tabs
            label="Format"
            tabs={available.map((one) => ({
              name: VIEW_NAMES[one],
              href: route.with({ view: one }),
              current: one === view,
            }))}
          />
          <span className="actions">
            <Badge>{encoding}</Badge>
            {children}
          </span>
        </header>
        <Code text={version.views[view] ?? ""} isStructured={view === "yaml" || view === "json"} />
      </section>
    </>
  );
}

function KeyValue({ name, onEdit }: { name: string; onEdit: (editing: Editing) => void }) {
  const { writable } = use(Environment);
  const route = useRoute();
  const revision = route.get("revision");
  const [reveal, setReveal] = useState(false);
  const found = useGet<{ version: Version | null; stale: boolean }>(
    "key",
    { key: name, revision, reveal },
    { refetchInterval: !revision && REFRESH_MS, gcTime: 0 },
  );
  return (
    <>
      {revision && (
        <Notice tone="warning">
          This is the key at revision {revision}. <a href={route.with({ revision: "" })}>Show the current value</a>
        </Notice>
      )}
      {found.data?.stale && <Stale />}
      <Loaded query={found}>
        {({ version }) =>
          version ? (
            <Value name={name} version={version} onReveal={() => setReveal(true)}>
              {writable && !revision && (
                <>
                  <button className="small" onClick={() => onEdit({ name, version })}>
                    <Pencil aria-hidden /> Edit or rename…
                  </button>
                  <button className="small" onClick={() => onEdit({ name, version, deletes: true })}>
                    <Trash2 aria-hidden /> Delete…
                  </button>
                </>
              )}
            </Value>
          ) : (
            <>
              <Notice>This key does not exist{revision && " at this revision"}.</Notice>
              <History selection={{ key: name, prefix: false }} />
            </>
          )
        }
      </Loaded>
    </>
  );
}

function KeyCount({ prefix }: { prefix: string }) {
  const page = useGet<TreePage>("tree", { key: prefix, start: "" });
  return <p className="muted">{page.data ? plural(page.data.keys, "key") : "\u00a0"}</p>;
}

/** Links to what a restricted user may read. The tree needs a prefix, so other ranges lead to the search. */
function Readable({ ranges }: { ranges: Range[] }) {
  return (
    <ul className="list readable" aria-label="Readable keys">
      <li className="muted">You may read{ranges.length === 0 && " no keys"}</li>
      {ranges.map(({ scope, key, end }) => (
        <li key={`${key} ${end}`}>
          <a
            className="mono wrap"
            href={
              scope === "prefix"
                ? link("keys", { root: key })
                : scope === "key"
                  ? link("keys", { key })
                  : link("search")
            }
          >
            {key}
            {scope === "from" && " and later"}
            {scope === "range" && ` to before ${end}`}
          </a>
        </li>
      ))}
    </ul>
  );
}

function PrefixActions({ prefix, onCreate }: { prefix: string; onCreate: () => void }) {
  const { writable } = use(Environment);
  return (
    <div className="actions">
      {writable && (
        <button onClick={onCreate}>
          <Plus aria-hidden /> New key…
        </button>
      )}
      <a className="button" href={link("search", { key: prefix })}>
        <Search aria-hidden /> Search here
      </a>
      <ExportButton prefix={prefix} />
      {writable && (
        <DialogButton
          label={
            <>
              <Upload aria-hidden /> Import…
            </>
          }
        >
          {(close) => <ImportDialog prefix={prefix} onClose={close} />}
        </DialogButton>
      )}
      {writable && prefix && (
        <DialogButton
          label={
            <>
              <Trash2 aria-hidden /> Delete prefix…
            </>
          }
        >
          {(close) => <DeletePrefixDialog prefix={prefix} onClose={close} />}
        </DialogButton>
      )}
    </div>
  );
}

export function KeysPage() {
  const route = useRoute();
  const openUndo = use(OpenUndo);
  const [editing, setEditing] = useState<Editing>();
  const { ranges } = use(Environment);
  const prefixes = readablePrefixes(ranges);
  const root =
    route.get("root") || (prefixes?.find((prefix) => route.get("key").startsWith(prefix)) ?? prefixes?.[0] ?? "");
  const hasTree = prefixes === null || root !== "";
  const top = useGet<TreePage>("tree", { key: root, start: "" }, { enabled: hasTree }).data;
  const [first] = top?.entries ?? [];
  const isKey = first?.key === root && first.keys === 0 && !root.endsWith("/");
  const selected = route.get("key")
    ? { key: route.get("key"), prefix: route.get("prefix") !== "" }
    : { key: root, prefix: !isKey };
  const showsHistory = selected.prefix || route.get("tab") === "history";
  return (
    <div className="split">
      <section className="browser" aria-label="Key tree">
        <Field
          wide
          label="Find by prefix"
          hint="/registry/"
          value={root}
          onChange={(root) => go(link("keys", { root }))}
        />
        {prefixes && <Readable ranges={ranges ?? []} />}
        {top?.stale && <Stale />}
        {hasTree && (
          <Tree
            key={root}
            root={root}
            selected={selected}
            onSelect={(chosen) => go(route.with({ ...chosen, revision: "" }))}
          />
        )}
      </section>
      {editing && <EditDialog {...editing} onClose={() => setEditing(undefined)} />}
      {(hasTree || !selected.prefix) && (
        <div className="page" key={`${String(selected.prefix)} ${selected.key}`}>
          <header className="page-header">
            <div>
              <h1 className={selected.key ? "mono wrap" : undefined}>{selected.key || "All keys"}</h1>
              {selected.prefix && <KeyCount prefix={selected.key} />}
            </div>
            {selected.prefix && (
              <a className="button" href={link("changes", { key: selected.key, mode: "compare" })}>
                <GitCompare aria-hidden /> Compare
              </a>
            )}
            <button onClick={() => openUndo(selected)}>
              <Undo2 aria-hidden /> Undo…
            </button>
            <CopyLink />
          </header>
          {!selected.prefix && (
            <Tabs
              label="Details"
              tabs={[
                { name: "Value", href: route.with({ tab: "" }), current: !showsHistory },
                { name: "History", href: route.with({ tab: "history" }), current: showsHistory },
              ]}
            />
          )}
          {selected.prefix && (
            <PrefixActions prefix={selected.key} onCreate={() => setEditing({ name: selected.key })} />
          )}
          {showsHistory ? <History selection={selected} /> : <KeyValue name={selected.key} onEdit={setEditing} />}
        </div>
      )}
    </div>
  );
}
