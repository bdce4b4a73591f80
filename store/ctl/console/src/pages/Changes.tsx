// Searches the history, as a list of changes or as the difference between two points.
import { useInfiniteQuery } from "@tanstack/react-query";
import { Undo2 } from "lucide-react";
import { use, useState } from "react";
import { get, type DiffPage, type Selection } from "../api";
import {
  ActionBadge,
  Author,
  Choice,
  Empty,
  Field,
  Loaded,
  Notice,
  PageHeader,
  Tabs,
  Time,
} from "../components/basics";
import { ChangeList } from "../components/ChangeList";
import { DiffView, Masked } from "../components/Code";
import { OpenUndo } from "../components/UndoDialog";
import { Environment, readablePrefixes } from "../environment";
import { absolutePoint } from "../format";
import { go, keyLink, useRoute } from "../route";

const CAUSES: [string, string][] = [
  ["", "Any"],
  ["client", "Client"],
  ["lease-expiry", "Lease expiry"],
  ["lease-revoke", "Lease revoke"],
  ["undo", "Undo"],
  ["replication", "Replication"],
];

function Comparison({ selection }: { selection: Selection }) {
  const [reveal, setReveal] = useState(false);
  const diff = useInfiniteQuery({
    queryKey: ["diff", selection, reveal],
    queryFn: ({ pageParam, signal }) => get<DiffPage>("diff", { ...selection, ...pageParam, reveal }, signal),
    initialPageParam: {},
    // An age would be a later revision for each page.
    getNextPageParam: ({ next, from }) => (next === null ? undefined : { start: next, from: String(from) }),
    refetchOnWindowFocus: false,
    gcTime: 0,
  });
  return (
    <Loaded query={diff}>
      {({ pages }) => {
        const keys = pages.flatMap((page) => page.keys);
        return (
          <>
            {keys.some(({ diff }) => diff.masked) && <Masked onReveal={() => setReveal(true)} />}
            {keys.map(({ key, type, revision, commit, diff }) => (
              <article className="card" key={key}>
                <header>
                  <ActionBadge action={type} />
                  <a className="mono clip grow" href={keyLink(key)} title={key}>
                    {key}
                  </a>
                  <Author commit={commit} />
                  <Time time={commit.time} />
                  <span className="mono muted">{revision}</span>
                </header>
                <DiffView diff={diff} />
              </article>
            ))}
            <Empty>
              {diff.hasNextPage ? (
                <button disabled={diff.isFetching} onClick={() => void diff.fetchNextPage()}>
                  Load more keys
                </button>
              ) : (
                `No ${keys.length > 0 ? "other " : ""}keys differ between revisions ${pages[0]?.from ?? ""} and ${pages[0]?.to ?? ""}.`
              )}
            </Empty>
          </>
        );
      }}
    </Loaded>
  );
}

export function ChangesPage() {
  const route = useRoute();
  const openUndo = use(OpenUndo);
  const [key, from, to, author, cause, undoId] = ["key", "from", "to", "author", "cause", "undoId"].map(route.get);
  const { ranges } = use(Environment);
  // A restricted user starts at the first prefix or key that it may read.
  const first =
    key || !readablePrefixes(ranges) ? undefined : (ranges?.find(({ scope }) => scope === "prefix") ?? ranges?.[0]);
  const selection: Selection = {
    key: first?.key ?? key ?? "",
    prefix: !first || first.scope === "prefix",
    from,
    to,
    author,
    cause,
    undoId,
  };
  const compares = route.get("mode") === "compare";
  const field = (name: string) => ({
    value: route.get(name),
    onChange: (value: string) =>
      go(route.with({ [name]: name === "from" || name === "to" ? absolutePoint(value) : value })),
  });
  return (
    <div className="page">
      <PageHeader title="Changes" about="Who changed which key, and when.">
        <Tabs
          label="Mode"
          tabs={[
            { name: "Log", href: route.with({ mode: "" }), current: !compares },
            { name: "Compare", href: route.with({ mode: "compare" }), current: compares },
          ]}
        />
        <button onClick={() => openUndo(selection)}>
          <Undo2 aria-hidden /> Undo…
        </button>
      </PageHeader>
      <div className="filters">
        <Field wide label="Prefix" hint={first?.key ?? "All keys"} {...field("key")} />
        <Field label="After" hint="1234, 14:05 or 10m" {...field("from")} />
        <Field label="Until" hint="Now" {...field("to")} />
        <Field label="Author" hint="User or address" {...field("author")} />
        <Choice label="Cause" options={CAUSES} {...field("cause")} />
      </div>
      {undoId && (
        <Notice>
          Only the changes of undo {undoId} are shown. <a href={route.with({ undoId: "" })}>Show all</a>
        </Notice>
      )}
      {!compares && <ChangeList key={JSON.stringify(selection)} selection={selection} />}
      {compares && from && <Comparison key={JSON.stringify(selection)} selection={selection} />}
      {compares && !from && <Empty>In the field After, enter the revision, time or age to compare with.</Empty>}
    </div>
  );
}
