// Values and differences, line by line. Highlighting only splits the text into spans.
import { Eye } from "lucide-react";
import { useState, type ReactNode } from "react";
import { useGet, type Diff, type Parameters } from "../api";
import { plural } from "../format";
import { Loaded, Notice } from "./basics";

/** More lines are rendered only on request, because a value in hex can have 100,000. */
const LINES_STEP = 2000;
const FIELD = /^(\s*(?:- )*)("(?:[^"\\]|\\.){0,200}"|[^\s"':][^\s]{0,200}?)(:)( .*|)$/;
const LITERAL = /^ ?(-?[\d.]+|true|false|null),?$/;

function highlight(line: string): ReactNode {
  const [, indent, name, colon, value] = FIELD.exec(line) ?? [];
  if (value === undefined) return line;
  return (
    <>
      {indent}
      <span className="name">{name}</span>
      {colon}
      <span className={LITERAL.test(value) ? "literal" : undefined}>{value}</span>
    </>
  );
}

function Lines<T>({
  label,
  lines,
  render,
}: {
  label: string;
  lines: T[];
  render: (line: T, index: number) => ReactNode;
}) {
  const [shown, setShown] = useState(LINES_STEP);
  return (
    <div className="code" role="group" aria-label={label} tabIndex={0}>
      {lines.slice(0, shown).map(render)}
      {lines.length > shown && (
        <button onClick={() => setShown(shown + 5 * LINES_STEP)}>
          Show more ({plural(lines.length - shown, "line")} left)
        </button>
      )}
    </div>
  );
}

export function Code({ text, isStructured }: { text: string; isStructured: boolean }) {
  const render = (line: string, index: number) => (
    <div key={index} className="line" data-mark={index + 1}>
      <span>{isStructured ? highlight(line) : line}</span>
    </div>
  );
  return <Lines label="Value" lines={text.replace(/\n$/, "").split("\n")} render={render} />;
}

export function DiffView({ diff }: { diff: Diff }) {
  const kinds = { "-": "removed", "+": "added", "@": "remark", " ": "" };
  const render = ({ sign, text }: Diff["lines"][number], index: number) => (
    <div key={index} className={`line ${kinds[sign]}`} data-mark={sign === "@" ? "⋯" : sign}>
      <span>{text}</span>
    </div>
  );
  return <Lines label="Difference" lines={diff.lines} render={render} />;
}

export function Masked({ onReveal }: { onReveal: () => void }) {
  return (
    <Notice>
      The data of Kubernetes Secrets is masked.
      <button className="small" onClick={onReveal}>
        <Eye aria-hidden /> Reveal
      </button>
    </Notice>
  );
}

/** Loads a difference when it is first shown. */
export function FetchedDiff({ path, parameters }: { path: string; parameters: Parameters }) {
  const [reveal, setReveal] = useState(false);
  const diff = useGet<Diff>(path, { ...parameters, reveal }, { staleTime: Infinity, gcTime: 0 });
  return (
    <Loaded query={diff}>
      {(diff) => (
        <>
          {diff.masked && <Masked onReveal={() => setReveal(true)} />}
          <DiffView diff={diff} />
        </>
      )}
    </Loaded>
  );
}
