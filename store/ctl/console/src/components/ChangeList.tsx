// The changes of a selection, newest first. New ones appear live, unless the reader is looking at one.
import { useMutation, useQuery, useQueryClient } from "@tanstack/react-query";
import { ChevronRight, Pause, Play, RotateCcw, Undo2 } from "lucide-react";
import { use, useState, type CSSProperties } from "react";
import { get, type Change, type LogPage, type Selection } from "../api";
import { plural } from "../format";
import { keyLink, link } from "../route";
import { ActionBadge, Author, Empty, Loaded, Notice, Time } from "./basics";
import { FetchedDiff } from "./Code";
import { OpenUndo } from "./UndoDialog";

const POLL_MS = 1000;
/** A live list keeps this many changes. */
const LIVE_MAX = 300;

/** A revision with this many listed changes can be skipped. */
const LARGE_REVISION = 50;
const LAST_INDEX = 0xffff_ffff;

const idOf = (change: Change) => `${change.revision}.${change.index}`;

/** Asks only for the revisions after those that are known, because a search for rare changes may be long. */
async function refresh(selection: Selection, known: LogPage | undefined, signal: AbortSignal): Promise<LogPage> {
  const first = () => get<LogPage>("log", selection, signal);
  if (!known || selection.to) return first();
  const newer = await get<LogPage>("log", { ...selection, from: String(known.until) }, signal).catch(() => undefined);
  if (!newer) return first();
  if (newer.next !== null) return { ...newer, after: known.after };
  const changes = [...newer.changes, ...known.changes];
  const dropped = changes.splice(Math.max(LIVE_MAX, known.changes.length))[0];
  return { ...known, changes, until: newer.until, next: dropped ? `${newer.until}.${idOf(dropped)}` : known.next };
}

function Row(props: { change: Change; isFirst: boolean; showsKey: boolean; isOpen: boolean; onToggle: () => void }) {
  const { change, isFirst, showsKey, isOpen, onToggle } = props;
  const openUndo = use(OpenUndo);
  const { key, revision, index } = change;
  const [before, at] = [String(revision - 1), String(revision)];
  return (
    <li className={isFirst ? "first" : undefined}>
      <div className="change">
        <span className="muted">{isFirst && <Time time={change.commit.time} />}</span>
        <span className="mono muted">{isFirst && revision}</span>
        <span className="clip">{isFirst && <Author commit={change.commit} />}</span>
        <button
          className="expander"
          aria-expanded={isOpen}
          aria-label={`${change.type} ${key} at ${revision}`}
          onClick={onToggle}
        >
          <ChevronRight aria-hidden />
          <ActionBadge action={change.type} />
          <span className="mono clip" title={key}>
            {showsKey && key}
          </span>
        </button>
      </div>
      {isOpen && (
        <div className="detail">
          <div className="actions">
            <a
              className="button small"
              href={showsKey ? keyLink(key) : link("keys", { key, revision: change.type === "delete" ? before : at })}
            >
              {showsKey ? "Open key" : `Show the value ${change.type === "delete" ? "before" : "after"} it`}
            </a>
            <button className="small" onClick={() => openUndo({ key, prefix: false, from: before })}>
              <RotateCcw aria-hidden /> Restore this key to before
            </button>
            <button className="small" onClick={() => openUndo({ key: "", prefix: true, from: before, to: at })}>
              <Undo2 aria-hidden /> Revert revision {revision}
            </button>
          </div>
          <FetchedDiff path="change" parameters={{ key, revision, index }} />
        </div>
      )}
    </li>
  );
}

export function ChangeList({ selection }: { selection: Selection }) {
  const client = useQueryClient();
  const [open, setOpen] = useState<string>();
  const [isPaused, setPaused] = useState(false);
  const isLive = !selection.to && !isPaused && open === undefined;
  const queryKey = ["log", selection];
  const log = useQuery({
    queryKey,
    queryFn: ({ signal }) => refresh(selection, client.getQueryData(queryKey), signal),
    refetchInterval: isLive && POLL_MS,
    refetchOnWindowFocus: isLive,
    gcTime: 0,
  });
  const older = useMutation({
    mutationFn: async (start: string) => {
      setPaused(true);
      await client.cancelQueries({ queryKey });
      const { changes, next } = await get<LogPage>("log", { ...selection, start });
      client.setQueryData<LogPage>(
        queryKey,
        (known) => known && { ...known, changes: [...known.changes, ...changes], next },
      );
    },
  });
  const toggleLive = () => {
    setPaused(isLive);
    setOpen(undefined);
  };
  return (
    <Loaded query={log}>
      {({ changes, next, after, until }) => (
        <section className="card" aria-label="Changes">
          <header>
            <h2>
              {next === null ? "" : "Newest "}
              {plural(changes.length, "change")}
            </h2>
            {!selection.to && (
              <button className="small" onClick={toggleLive}>
                <span className={log.error ? "dot bad" : isLive ? "dot good" : "dot"} />
                {!isLive ? "Paused" : log.error ? "Retrying" : "Live"}
                {isLive ? <Pause aria-hidden /> : <Play aria-hidden />}
              </button>
            )}
          </header>
          <ol className="changes" style={{ "--revision-width": `${String(until).length}ch` } as CSSProperties}>
            {changes.map((change, position) => (
              <Row
                key={idOf(change)}
                change={change}
                isFirst={changes[position - 1]?.revision !== change.revision}
                showsKey={selection.prefix}
                isOpen={open === idOf(change)}
                onToggle={() => setOpen(open === idOf(change) ? undefined : idOf(change))}
              />
            ))}
          </ol>
          {older.error && <Notice tone="bad">{older.error.message}</Notice>}
          <Empty>
            {next === null ? (
              `No ${changes.length > 0 ? "earlier " : ""}changes after revision ${after}${selection.from ? "" : ", where the history starts"}.`
            ) : (
              <span className="actions">
                <button disabled={older.isPending} onClick={() => older.mutate(next)}>
                  Load earlier changes
                </button>
                {changes.slice(-LARGE_REVISION, 1 - LARGE_REVISION).map(
                  ({ revision }) =>
                    revision === changes.at(-1)?.revision &&
                    changes.length >= LARGE_REVISION && (
                      <button
                        key={revision}
                        disabled={older.isPending}
                        onClick={() => older.mutate(`${until}.${revision - 1}.${LAST_INDEX}`)}
                      >
                        Skip the rest of revision {revision}
                      </button>
                    ),
                )}
              </span>
            )}
          </Empty>
        </section>
      )}
    </Loaded>
  );
}
