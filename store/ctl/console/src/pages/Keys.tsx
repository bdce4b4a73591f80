// The key tree, next to the value and history of the selected key, or the changes of the selected prefix.
import { GitCompare, Undo2 } from "lucide-react";
import { use, useState } from "react";
import { useGet, VIEWS, type TreePage, type Version, type View } from "../api";
import { Badge, CopyLink, Field, Loaded, Notice, Tabs } from "../components/basics";
import { ChangeList } from "../components/ChangeList";
import { Code, Masked } from "../components/Code";
import { Tree } from "../components/Tree";
import { OpenUndo } from "../components/UndoDialog";
import { plural, size } from "../format";
import { go, link, useRoute } from "../route";

const REFRESH_MS = 2000;
const VIEW_NAMES = { yaml: "YAML", json: "JSON", text: "Text", hex: "Hex" };
const ENCODINGS: Record<Version["encoding"], [string, View]> = {
  protobuf: ["Kubernetes protobuf", "yaml"],
  json: ["JSON", "json"],
  text: ["Text", "text"],
  binary: ["Binary", "hex"],
  encrypted: ["Encrypted by the API server", "hex"],
};

function Value({ version, onReveal }: { version: Version; onReveal: () => void }) {
  const route = useRoute();
  const available = VIEWS.filter((view) => version.views[view] !== null);
  const [encoding, preferred] = ENCODINGS[version.encoding];
  const view = available.find((view) => view === route.get("view")) ?? preferred;
  const facts = {
    Modified: version.modRevision,
    Created: version.createRevision,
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
          <Badge>{encoding}</Badge>
        </header>
        <Code text={version.views[view] ?? ""} isStructured={view === "yaml" || view === "json"} />
      </section>
    </>
  );
}

function KeyValue({ name }: { name: string }) {
  const route = useRoute();
  const revision = route.get("revision");
  const [reveal, setReveal] = useState(false);
  const found = useGet<{ version: Version | null }>(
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
      <Loaded query={found}>
        {({ version }) =>
          version ? (
            <Value version={version} onReveal={() => setReveal(true)} />
          ) : (
            <>
              <Notice>This key does not exist{revision && " at this revision"}.</Notice>
              <ChangeList selection={{ key: name, prefix: false }} />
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

export function KeysPage() {
  const route = useRoute();
  const openUndo = use(OpenUndo);
  const root = route.get("root");
  const [first] = useGet<TreePage>("tree", { key: root, start: "" }).data?.entries ?? [];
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
        <Tree
          key={root}
          root={root}
          selected={selected}
          onSelect={(chosen) => go(route.with({ ...chosen, revision: "" }))}
        />
      </section>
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
        {showsHistory ? <ChangeList selection={selected} /> : <KeyValue name={selected.key} />}
      </div>
    </div>
  );
}
