// Creates, edits, renames or deletes one key: a form, then the difference, then a write that compares the revision that was shown.
import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { post, type Edit, type EditPreview, type Version } from "../api";
import { useWrite } from "../environment";
import { go, useRoute } from "../route";
import { ActionBadge, Checkbox, Choice, Dialog, Field, Loaded, Notice } from "./basics";
import { DiffView } from "./Code";

/** The version is the one that was shown when the dialog opened. Without one, the key is new. */
export interface Editing {
  name: string;
  version?: Version;
  deletes?: boolean;
}

const SYNTAXES: [string, string][] = [
  ["", "None"],
  ["json", "JSON"],
  ["yaml", "YAML"],
];
const LEASES: [string, string][] = [
  ["none", "None"],
  ["existing", "An existing lease"],
  ["new", "A new lease"],
];
const TTL_MAX = 2 ** 32 - 1;

const syntaxOf = (key: string, version?: Version) =>
  version?.encoding === "json" || key.endsWith(".json") ? "json" : /\.ya?ml$/.test(key) ? "yaml" : "";

export function EditDialog({ name, version, deletes = false, onClose }: Editing & { onClose: () => void }) {
  const route = useRoute();
  const [form, setForm] = useState({
    key: name,
    text: version ? version.editable?.text : "",
    escaped: version?.editable?.escaped ?? false,
    leaseKind: version?.lease ? "existing" : "none",
    lease: version?.lease ?? "",
    ttl: "3600",
  });
  const [syntax, setSyntax] = useState<string>();
  const [isReviewing, setReviewing] = useState(deletes);
  const set = (changes: Partial<typeof form>) => setForm((form) => ({ ...form, ...changes }));
  const { key, text, escaped, leaseKind } = form;
  const validate = syntax ?? syntaxOf(key, version);
  const [lease, ttl] = [leaseKind === "existing" ? form.lease : "", leaseKind === "new" ? Number(form.ttl) : 0];
  const problem =
    leaseKind === "existing" && !lease
      ? "Enter the ID of a lease."
      : leaseKind === "new" && !(Number.isInteger(ttl) && ttl > 0 && ttl <= TTL_MAX)
        ? `The TTL must be a whole number from 1 to ${TTL_MAX}.`
        : undefined;
  const edit: Edit = {
    original: version && [name, version.modRevision],
    result: deletes ? undefined : { key, value: text, escaped, validate, lease, ttl },
  };
  const preview = useQuery({
    queryKey: ["edit/preview", isReviewing && edit],
    queryFn: ({ signal }) => post<EditPreview>("edit/preview", edit, signal),
    enabled: isReviewing && !problem,
    staleTime: Infinity,
    gcTime: 0,
  });
  const write = useWrite(
    (edit: Edit) => post("edit/apply", edit),
    () => {
      onClose();
      go(route.with({ key: preview.data?.changes.at(-1)?.key, prefix: false, revision: "", tab: "" }));
    },
  );
  const title = deletes ? "Delete key" : version ? "Edit key" : "New key";
  if (isReviewing) {
    return (
      <Dialog
        title={title}
        hasDraft={(text ?? "") !== (version?.editable?.text ?? "")}
        isBusy={write.isPending}
        onClose={onClose}
      >
        <div className="body">
          {write.error && <Notice tone="bad">{write.error.message}</Notice>}
          {problem ? (
            <Notice tone="bad">{problem}</Notice>
          ) : (
            <Loaded query={preview}>
              {({ changes }) =>
                changes.map(({ key, type, diff }) => (
                  <article className="card" key={key}>
                    <header>
                      <ActionBadge action={type} />
                      <span className="mono wrap grow">{key}</span>
                    </header>
                    <DiffView diff={diff} />
                  </article>
                ))
              }
            </Loaded>
          )}
          {preview.data && !deletes && leaseKind !== "none" && (
            <Notice tone="warning">
              The key is deleted when {ttl > 0 ? `its new lease of ${ttl} s` : `lease ${lease}`} expires.
            </Notice>
          )}
        </div>
        <footer>
          {!deletes && (
            <button
              disabled={write.isPending}
              onClick={() => {
                write.reset();
                setReviewing(false);
              }}
            >
              Back
            </button>
          )}
          <button
            className="primary"
            disabled={!preview.isSuccess || write.isPending}
            onClick={(event) => {
              // This button appears under the second click of a double click on Review.
              if (event.detail < 2) write.start(edit);
            }}
          >
            {deletes ? "Delete" : "Write"}
          </button>
        </footer>
      </Dialog>
    );
  }
  return (
    <Dialog title={title} hasDraft={(text ?? "") !== (version?.editable?.text ?? "")} onClose={onClose}>
      <div className="filters">
        <Field
          wide
          isFirst={!version || undefined}
          label={version ? "Key (change it to rename)" : "Key"}
          value={key}
          onChange={(key) => set({ key })}
        />
        <Choice label="Validate as" value={validate} options={SYNTAXES} onChange={setSyntax} />
        <Choice label="Lease" value={leaseKind} options={LEASES} onChange={(leaseKind) => set({ leaseKind })} />
        {leaseKind === "existing" && (
          <Field label="Lease ID" hint="Hexadecimal" value={form.lease} onChange={(lease) => set({ lease })} />
        )}
        {leaseKind === "new" && <Field label="TTL in seconds" value={form.ttl} onChange={(ttl) => set({ ttl })} />}
      </div>
      <div className="body">
        {version && ["protobuf", "cbor", "encrypted"].includes(version.encoding) && (
          <Notice tone="warning">
            This is a Kubernetes object. Edit it with kubectl: an invalid value makes the API server fail to list its
            resource.
          </Notice>
        )}
        {text === undefined ? (
          <Notice>The value is masked, and stays unchanged. Reveal it first to edit it.</Notice>
        ) : (
          <textarea
            aria-label="Value"
            className="mono"
            rows={16}
            spellCheck={false}
            data-first-focus
            value={text}
            onChange={(event) => set({ text: event.target.value })}
          />
        )}
      </div>
      <footer>
        {text !== undefined && (
          <Checkbox
            label={String.raw`The value has the escapes \xNN and \\`}
            checked={escaped}
            onChange={(escaped) => set({ escaped })}
          />
        )}
        <button className="primary" onClick={() => setReviewing(true)}>
          Review
        </button>
      </footer>
    </Dialog>
  );
}
