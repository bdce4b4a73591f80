// The key tree. It loads one page of one level at a time and renders only the visible rows, so the number of keys does not matter.
import { useQueries, useQueryClient, type QueryClient } from "@tanstack/react-query";
import { useVirtualizer } from "@tanstack/react-virtual";
import { ChevronRight, FileText, Folder, Timer } from "lucide-react";
import { useEffect, useRef, useState, type KeyboardEvent } from "react";
import { getOptions, type TreeEntry, type TreePage } from "../api";
import { count, size } from "../format";
import { Empty, Notice } from "./basics";

const ROW_HEIGHT = 28;
const REFRESH_MS = 5000;
/** More pages than this are not refreshed periodically. */
const REFRESHED_PAGES_MAX = 20;

/** An entry, or the place of a page that is not loaded yet. */
interface Row {
  parent: string;
  depth: number;
  entry?: TreeEntry;
  isOpen?: boolean;
}

export interface Selected {
  key: string;
  prefix: boolean;
}

interface Shape {
  /** The prefixes that were expanded or collapsed by hand. */
  toggled: ReadonlyMap<string, boolean>;
  pages: ReadonlyMap<string, number>;
  selected: Selected;
}

/** The rows that the cached pages give, and the pages that they need. */
function flatten(client: QueryClient, root: string, { toggled, pages, selected }: Shape) {
  const rows: Row[] = [];
  const wanted: { key: string; start: string }[] = [];
  const visit = (parent: string, depth: number) => {
    let start: string | null = "";
    for (let number = 0; start !== null && number < (pages.get(parent) ?? 1); number++) {
      wanted.push({ key: parent, start });
      const page: TreePage | undefined = client.getQueryData(["tree", { key: parent, start }]);
      if (!page) break;
      for (const entry of page.entries) {
        const isOnly = number === 0 && page.entries.length === 1;
        const isOpen = entry.keys > 0 && (toggled.get(entry.key) ?? (isOnly || selected.key.startsWith(entry.key)));
        rows.push({ parent, depth, entry, isOpen });
        if (isOpen) visit(entry.key, depth + 1);
      }
      start = page.next;
    }
    if (start !== null) rows.push({ parent, depth });
  };
  visit(root, 0);
  return { rows, wanted };
}

export function Tree({
  root,
  selected,
  onSelect,
}: {
  root: string;
  selected: Selected;
  onSelect: (selected: Selected) => void;
}) {
  const client = useQueryClient();
  const [toggled, setToggled] = useState<Shape["toggled"]>(new Map());
  const [pages, setPages] = useState<Shape["pages"]>(new Map());
  const [cursor, setCursor] = useState<TreeEntry>();
  const { rows, wanted } = flatten(client, root, { toggled, pages, selected });
  const loaded = useQueries({
    queries: wanted.map((page) => ({
      ...getOptions<TreePage>("tree", page),
      // A page of a longer level is not refreshed, because its end is the start of the next one.
      refetchInterval: wanted.length <= REFRESHED_PAGES_MAX && !pages.has(page.key) && REFRESH_MS,
      refetchOnWindowFocus: false,
      notifyOnChangeProps: ["data" as const, "error" as const],
    })),
  });
  const scroller = useRef<HTMLDivElement>(null);
  const list = useVirtualizer({
    count: rows.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => ROW_HEIGHT,
    overscan: 10,
  });
  const visible = list.getVirtualItems();
  const error = loaded.find((page) => page.error)?.error;

  const isIdle = loaded.every((page) => page.data);
  const unloaded = visible.map(({ index }) => rows[index]).find((row) => row && !row.entry)?.parent;
  useEffect(() => {
    if (isIdle && unloaded !== undefined)
      setPages((pages) => new Map(pages).set(unloaded, (pages.get(unloaded) ?? 1) + 1));
  }, [isIdle, unloaded, rows.length]);

  const is = (entry: TreeEntry | undefined, other: Selected) =>
    entry?.key === other.key && entry.keys > 0 === other.prefix;
  const focused = cursor ? { key: cursor.key, prefix: cursor.keys > 0 } : selected;
  const active = Math.max(
    0,
    rows.findIndex(({ entry }) => is(entry, focused)),
  );
  const isSelectedLoaded = rows.some(({ entry }) => is(entry, selected));
  const scrolledTo = useRef("");
  useEffect(() => {
    if (!isIdle || !isSelectedLoaded || scrolledTo.current === selected.key) return;
    scrolledTo.current = selected.key;
    list.scrollToIndex(rows.findIndex(({ entry }) => is(entry, selected)));
  });
  const toggle = (entry: TreeEntry, isOpen: boolean) => setToggled(new Map(toggled).set(entry.key, isOpen));
  const choose = ({ entry, isOpen }: Row) => {
    if (!entry) return;
    setCursor(entry);
    if (entry.keys > 0) toggle(entry, !(isOpen && is(entry, selected)));
    onSelect({ key: entry.key, prefix: entry.keys > 0 });
  };
  const move = (to: number) => {
    const index = Math.max(0, Math.min(rows.length - 1, to));
    setCursor((rows[index]?.entry ?? rows[index - 1]?.entry) || cursor);
    list.scrollToIndex(index);
  };
  const pressed = (event: KeyboardEvent) => {
    const row = rows[active];
    const entry = row?.entry;
    if (!entry) return;
    const screen = Math.floor((scroller.current?.clientHeight ?? 0) / ROW_HEIGHT);
    const steps: Partial<Record<string, number>> = {
      ArrowDown: 1,
      ArrowUp: -1,
      PageDown: screen,
      PageUp: -screen,
      Home: -rows.length,
      End: rows.length,
    };
    const step = steps[event.key];
    if (step !== undefined) move(active + step);
    else if (event.key === "Enter" || event.key === " ") choose(row);
    else if (event.key === "ArrowRight" && row.isOpen) move(active + 1);
    else if (event.key === "ArrowRight" && entry.keys > 0) toggle(entry, true);
    else if (event.key === "ArrowLeft" && row.isOpen) toggle(entry, false);
    else if (event.key === "ArrowLeft")
      move(rows.findIndex((other) => is(other.entry, { key: row.parent, prefix: true })));
    else return;
    event.preventDefault();
  };

  if (error && !loaded[0]?.data) return <Notice tone="bad">{error.message}</Notice>;
  if (rows.length === 0) return <Empty>No keys{root && " with this prefix"}.</Empty>;
  return (
    <>
      {error && <Notice tone="bad">{error.message}</Notice>}
      <div
        ref={scroller}
        className="tree"
        role="tree"
        aria-label="Keys"
        aria-activedescendant={`row-${active}`}
        tabIndex={0}
        onKeyDown={pressed}
      >
        <div style={{ height: list.getTotalSize() }}>
          {visible.map(({ index, start }) => {
            const row = rows[index];
            if (!row) return null;
            const { entry, depth, parent, isOpen } = row;
            const isPrefix = entry !== undefined && entry.keys > 0;
            // A typed prefix may end inside a segment, which is then shown whole.
            const name = entry?.key.slice(parent.lastIndexOf("/") + 1);
            return (
              <div
                key={index}
                id={`row-${index}`}
                role="treeitem"
                aria-level={depth + 1}
                aria-expanded={isPrefix ? isOpen : undefined}
                aria-selected={is(entry, selected)}
                className={index === active ? "row active" : "row"}
                style={{ top: start, height: ROW_HEIGHT, paddingLeft: 6 + Math.min(depth, 12) * 14 }}
                title={entry?.key}
                onClick={() => choose(row)}
              >
                <ChevronRight aria-hidden className="chevron" />
                {entry && (isPrefix ? <Folder aria-hidden className="prefix" /> : <FileText aria-hidden />)}
                <span className={name ? "mono clip" : "muted clip"}>
                  {entry ? name || "(this prefix as a key)" : "Loading…"}
                </span>
                {entry?.lease && <Timer aria-label="Has a lease" />}
                {entry && (
                  <span
                    className="amount"
                    title={isPrefix ? "Keys" : "Size with the key and metadata, as the quota counts it"}
                  >
                    {isPrefix ? count(entry.keys) : size(entry.bytes)}
                  </span>
                )}
              </div>
            );
          })}
        </div>
      </div>
    </>
  );
}
