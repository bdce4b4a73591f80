// Small components that all pages use.
import type { UseQueryResult } from "@tanstack/react-query";
import { Check, Info, Link, TriangleAlert, X } from "lucide-react";
import { useEffect, useId, useRef, useState, type ReactNode } from "react";
import type { Action, Commit } from "../api";
import { localTime } from "../format";
import { link } from "../route";

export type Tone = "neutral" | "accent" | "good" | "warning" | "bad";

export function Badge({ tone = "neutral", children }: { tone?: Tone; children: ReactNode }) {
  return <span className={`badge ${tone}`}>{children}</span>;
}

export const ACTION_TONES = { create: "good", update: "accent", delete: "bad", skip: "warning" } as const;

export function ActionBadge({ action }: { action: Action }) {
  return <span className={`badge action ${ACTION_TONES[action]}`}>{action}</span>;
}

export function Notice({ tone = "neutral", children }: { tone?: Tone; children: ReactNode }) {
  const Icon = { neutral: Info, accent: Info, good: Check, warning: TriangleAlert, bad: TriangleAlert }[tone];
  return (
    <div className={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <Icon aria-hidden />
      <div>{children}</div>
    </div>
  );
}

export function Empty({ children }: { children: ReactNode }) {
  return <p className="empty">{children}</p>;
}

/** Shows a query's data. If a refresh fails, the error is shown above the old data. */
export function Loaded<T>({ query, children }: { query: UseQueryResult<T>; children: (data: T) => ReactNode }) {
  return (
    <>
      {query.error && (
        <Notice tone="bad">
          {query.error.message}
          {query.data !== undefined &&
            ` The data below is from ${localTime(new Date(query.dataUpdatedAt).toISOString())}.`}
        </Notice>
      )}
      {query.data === undefined ? !query.error && <Empty>Loading…</Empty> : children(query.data)}
    </>
  );
}

export function PageHeader({ title, about, children }: { title: string; about: string; children?: ReactNode }) {
  return (
    <header className="page-header">
      <div>
        <h1>{title}</h1>
        <p className="muted">{about}</p>
      </div>
      {children}
      <CopyLink />
    </header>
  );
}

export function Card({ title, aside, children }: { title: string; aside?: ReactNode; children: ReactNode }) {
  return (
    <section className="card" aria-label={title} tabIndex={0}>
      <header>
        <h2>{title}</h2>
        {aside}
      </header>
      {children}
    </section>
  );
}

export function Table({
  columns,
  numeric = [],
  children,
}: {
  columns: string[];
  numeric?: string[];
  children: ReactNode;
}) {
  return (
    <table>
      <thead>
        <tr>
          {columns.map((column) => (
            <th key={column} className={numeric.includes(column) ? "number" : undefined}>
              {column}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>{children}</tbody>
    </table>
  );
}

export function Meter({ part, tone = "accent" }: { part: number; tone?: Tone }) {
  return (
    <span className={`meter ${tone}`} aria-hidden>
      <span style={{ width: `${Math.min(1, part || 0) * 100}%` }} />
    </span>
  );
}

export function Tabs({ label, tabs }: { label: string; tabs: { name: string; href: string; current: boolean }[] }) {
  return (
    <div className="tabs" role="group" aria-label={label}>
      {tabs.map(({ name, href, current }) => (
        <a key={name} href={href} aria-current={current}>
          {name}
        </a>
      ))}
    </div>
  );
}

/** A text field that reports its value on Enter, or when it loses the focus. */
export function Field(props: {
  label: string;
  value: string;
  hint?: string;
  wide?: boolean;
  /** Whether a dialog starts with the focus here. */
  isFirst?: boolean;
  onChange: (value: string) => void;
}) {
  const [draft, setDraft] = useState<string>();
  const commit = () => {
    if (draft !== undefined && draft !== props.value) props.onChange(draft);
    setDraft(undefined);
  };
  return (
    <label className={props.wide ? "field wide" : "field"}>
      <span>{props.label}</span>
      <input
        value={draft ?? props.value}
        placeholder={props.hint}
        spellCheck={false}
        autoComplete="off"
        data-first-focus={props.isFirst}
        onChange={(event) => setDraft(event.target.value)}
        onBlur={commit}
        onKeyDown={(event) => {
          if (event.key === "Enter") commit();
        }}
      />
    </label>
  );
}

export function Choice(props: {
  label: string;
  value: string;
  options: [string, string][];
  onChange: (value: string) => void;
}) {
  const id = useId();
  return (
    <div className="field">
      <label htmlFor={id}>{props.label}</label>
      <select id={id} value={props.value} onChange={(event) => props.onChange(event.target.value)}>
        {props.options.map(([value, name]) => (
          <option key={value} value={value}>
            {name}
          </option>
        ))}
      </select>
    </div>
  );
}

export function CopyLink() {
  const [isCopied, setCopied] = useState(false);
  const copy = () => void navigator.clipboard.writeText(location.href).then(() => setCopied(true));
  return (
    <button onClick={copy} onBlur={() => setCopied(false)} title="The link contains no token">
      {isCopied ? <Check aria-hidden /> : <Link aria-hidden />}
      {isCopied ? "Copied" : "Copy link"}
    </button>
  );
}

/** A modal dialog. It closes on navigation, and cannot be closed while it is busy. */
export function Dialog({
  title,
  isBusy,
  hasDraft,
  onClose,
  children,
}: {
  title: string;
  isBusy?: boolean;
  /** Escape does not discard it. */
  hasDraft?: boolean;
  onClose: () => void;
  children: ReactNode;
}) {
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => {
    dialog.current?.showModal();
    dialog.current?.querySelector<HTMLElement>("[data-first-focus]")?.focus();
  }, []);
  useEffect(() => {
    if (isBusy) return;
    addEventListener("hashchange", onClose);
    return () => removeEventListener("hashchange", onClose);
  }, [isBusy, onClose]);
  return (
    <dialog
      ref={dialog}
      onKeyDown={(event) => {
        if (hasDraft && event.key === "Escape") event.preventDefault();
      }}
      aria-label={title}
      onClose={() => (isBusy ? dialog.current?.showModal() : onClose())}
    >
      <header>
        <h2>{title}</h2>
        <button className="icon" aria-label="Close" disabled={isBusy} onClick={() => dialog.current?.close()}>
          <X aria-hidden />
        </button>
      </header>
      {children}
    </dialog>
  );
}

export function Time({ time }: { time: string | null | undefined }) {
  return time ? (
    <time dateTime={time} title={time} className={localTime(time).includes(" ") ? "dated" : undefined}>
      {localTime(time)}
    </time>
  ) : (
    <span className="muted">–</span>
  );
}

/** The user and the address link to their other changes. */
export function Author({ commit }: { commit: Commit }) {
  const name = commit.user ?? commit.certificate;
  return (
    <span className="author clip">
      {commit.undoId !== undefined && (
        <a className="badge warning" href={link("changes", { undoId: commit.undoId })} title={`Undo ${commit.undoId}`}>
          undo
        </a>
      )}
      {commit.cause !== "client" && commit.cause !== "undo" && <Badge>{commit.cause.replace("-", " ")}</Badge>}
      {name !== undefined && (
        <a
          href={link("changes", { author: name })}
          title={`${commit.user === undefined ? "Certificate" : "User"} ${name}`}
        >
          {name}
        </a>
      )}
      {commit.address !== undefined && (
        <a className="muted" href={link("changes", { author: commit.address })}>
          {commit.address}
        </a>
      )}
    </span>
  );
}

export function Checkbox({
  label,
  checked,
  onChange,
}: {
  label: string;
  checked: boolean;
  onChange: (checked: boolean) => void;
}) {
  return (
    <label className="check">
      <input type="checkbox" checked={checked} onChange={(event) => onChange(event.target.checked)} />
      {label}
    </label>
  );
}

/** Marks the result of a serializable read. */
export function Stale() {
  return <Notice tone="warning">Serializable read from one member, without a quorum: it may be stale.</Notice>;
}
