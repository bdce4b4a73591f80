// Exports, imports and deletes the keys with a prefix.
import { skipToken, useQuery } from "@tanstack/react-query";
import { Download } from "lucide-react";
import { use, useState, type ReactNode } from "react";
import { download, post, type Applied, type Plan } from "../api";
import { Environment, useWrite } from "../environment";
import { plural } from "../format";
import { Checkbox, Dialog, Empty, Loaded, Notice, Stale } from "./basics";
import { FormButton, Select } from "./FormButton";
import { PlanView, Steps, writesOf } from "./PlanView";

const FORMATS: [string, string][] = [
  ["json", "JSON"],
  ["yaml", "YAML"],
  ["dir", "Directory tree, in a tar archive"],
];
const IMPORT_MIB_MAX = 64;

interface Props {
  prefix: string;
  onClose: () => void;
}

export function ExportButton({ prefix }: { prefix: string }) {
  const serializable = !use(Environment).hasQuorum;
  return (
    <FormButton
      label={
        <>
          <Download aria-hidden /> Export…
        </>
      }
      title="Export"
      submit="Download"
      onSubmit={({ format = "", reveal }) =>
        download("export", { key: prefix, format, reveal, serializable }, `keys.${format === "dir" ? "tar" : format}`)
      }
    >
      {serializable && <Stale />}
      <p className="muted">Names are relative to this prefix. Leases are not exported.</p>
      <Select label="Format" name="format" options={FORMATS} />
      <label className="check">
        <input type="checkbox" name="reveal" value="true" /> Include Kubernetes Secrets
      </label>
    </FormButton>
  );
}

/** Previews the plan that `load` returns, and applies exactly that. */
function PlanDialog(
  props: Props & {
    title: string;
    queryKey: unknown[];
    load?: (signal: AbortSignal) => Promise<Plan>;
    children?: ReactNode;
  },
) {
  const { title, prefix, queryKey, load, onClose, children } = props;
  const preview = useQuery({
    queryKey,
    queryFn: load ? ({ signal }) => load(signal) : skipToken,
    staleTime: Infinity,
    gcTime: 0,
  });
  const apply = useWrite((plan: Plan) => post<Applied>("undo/apply", { id: plan.id }));
  const plan = preview.data;
  if (apply.data) {
    const { written, start, error, skipped, skippedCount } = apply.data;
    return (
      <Dialog title={title} onClose={onClose}>
        <div className="body">
          <Notice tone={error !== null ? "bad" : skippedCount > 0 ? "warning" : "good"}>
            Changed {plural(written, "key")} after revision {start}.{error !== null && ` It was interrupted: ${error}`}
          </Notice>
          {skippedCount > 0 && <Steps steps={skipped} total={skippedCount} />}
        </div>
        <footer>
          <button className="primary" autoFocus onClick={onClose}>
            Done
          </button>
        </footer>
      </Dialog>
    );
  }
  return (
    <Dialog title={title} isBusy={apply.isPending} onClose={onClose}>
      {children && (
        <fieldset className="filters" disabled={apply.isPending}>
          {children}
        </fieldset>
      )}
      <div className="body">
        {apply.error && <Notice tone="bad">{apply.error.message}</Notice>}
        {load ? (
          <Loaded query={preview}>{(plan) => <PlanView plan={plan} title={prefix || "All keys"} />}</Loaded>
        ) : (
          <Empty>Choose an export. Its names are appended to this prefix.</Empty>
        )}
      </div>
      <footer>
        <button
          className="primary"
          disabled={writesOf(plan) === 0 || apply.isPending}
          onClick={() => {
            if (plan) apply.start(plan);
          }}
        >
          {apply.isPending
            ? "Writing…"
            : `${plan && plan.summary.delete === writesOf(plan) ? "Delete" : "Change"} ${plural(writesOf(plan), "key")}`}
        </button>
      </footer>
    </Dialog>
  );
}

export function DeletePrefixDialog(props: Props) {
  return (
    <PlanDialog
      {...props}
      title="Delete prefix"
      queryKey={["delete/plan", props.prefix]}
      load={(signal) => post("delete/plan", { key: props.prefix }, signal)}
    />
  );
}

/** The path below the chosen directory, and the bytes in base64. */
function encode(file: File): Promise<[string, string]> {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () =>
      resolve([file.webkitRelativePath.replace(/^[^/]*\//, ""), (reader.result as string).split(";base64,")[1] ?? ""]);
    reader.onerror = () => reject(new Error(`Cannot read ${file.name}. Choose it again.`));
    reader.readAsDataURL(file);
  });
}

export function ImportDialog(props: Props) {
  const [{ files, choice }, setChosen] = useState({ files: [] as File[], choice: 0 });
  const [prune, setPrune] = useState(false);
  const choose = (event: { target: HTMLInputElement }) =>
    setChosen({ files: [...(event.target.files ?? [])], choice: choice + 1 });
  const load = async (signal: AbortSignal) => {
    if (files.reduce((bytes, file) => bytes + file.size, 0) > IMPORT_MIB_MAX * 2 ** 20)
      throw new Error(`The input exceeds ${IMPORT_MIB_MAX} MiB: use quoratectl import.`);
    const format = files[0]?.webkitRelativePath ? "dir" : /\.ya?ml$/i.test(files[0]?.name ?? "") ? "yaml" : "json";
    return post<Plan>(
      "import/plan",
      { key: props.prefix, format, prune, files: await Promise.all(files.map(encode)) },
      signal,
    );
  };
  return (
    <PlanDialog
      {...props}
      title="Import"
      queryKey={["import/plan", props.prefix, choice, prune]}
      load={files.length > 0 ? load : undefined}
    >
      <label className="field wide">
        <span>JSON or YAML file</span>
        <input type="file" accept=".json,.yaml,.yml" onChange={choose} />
      </label>
      <label className="field wide">
        <span>Or a directory, without its hidden files</span>
        <input type="file" {...{ webkitdirectory: "" }} onChange={choose} />
      </label>
      <Checkbox label="Delete the keys that it lacks" checked={prune} onChange={setPrune} />
    </PlanDialog>
  );
}
