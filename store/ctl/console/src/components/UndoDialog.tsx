// Previews an undo, and applies exactly the previewed plan.
import { useMutation, useQuery, useQueryClient } from "@tanstack/react-query";
import { ChevronRight, Undo2 } from "lucide-react";
import { createContext, use, useEffect, useState } from "react";
import { post, type Applied, type Plan, type Selection, type Step } from "../api";
import { absolutePoint, count, plural } from "../format";
import { ACTION_TONES, ActionBadge, Badge, Choice, Dialog, Empty, Field, Loaded, Notice } from "./basics";
import { FetchedDiff } from "./Code";

/** Opens the dialog. */
export const OpenUndo = createContext<(selection: Selection) => void>(() => undefined);

const LOST_LEASES: [string, string][] = [
  ["skip", "Skip the key"],
  ["detach", "Restore without a lease"],
  ["1h", "Attach a new lease of 1 h"],
];

function Steps({ planId, steps, total }: { planId?: string; steps: Step[]; total: number }) {
  const [open, setOpen] = useState(steps.length === 1 ? steps[0]?.index : undefined);
  return (
    <ol className="steps">
      {steps.map(({ index, key, action, note }) => (
        <li key={index}>
          <button
            className="expander"
            disabled={planId === undefined}
            aria-expanded={open === index}
            onClick={() => setOpen(open === index ? undefined : index)}
          >
            <ChevronRight aria-hidden />
            <ActionBadge action={action} />
            <span className="mono wrap">
              {key}
              {note && <span className="note">{note}</span>}
            </span>
          </button>
          {open === index && planId !== undefined && (
            <div className="detail">
              <FetchedDiff path="undo/step" parameters={{ id: planId, index }} />
            </div>
          )}
        </li>
      ))}
      {total > steps.length && (
        <li className="empty">
          and {count(total - steps.length)} more; <code>quoratectl undo --dry-run</code> lists all
        </li>
      )}
    </ol>
  );
}

function Result({
  plan,
  applied,
  selection,
  onClose,
}: {
  plan: Plan;
  applied: Applied;
  selection: Selection;
  onClose: () => void;
}) {
  const openUndo = use(OpenUndo);
  const { written, skipped, skippedCount, error } = applied;
  const { key, prefix } = selection;
  return (
    <>
      <div className="body">
        <Notice tone={error === null ? "good" : "bad"}>
          Undo {plan.id} changed {plural(written, "key")}.{error !== null && ` It was interrupted: ${error}`}
        </Notice>
        {skippedCount > 0 && <Steps steps={skipped} total={skippedCount} />}
      </div>
      <footer>
        {error !== null && (
          <button onClick={() => openUndo({ ...selection, from: String(plan.from), to: String(plan.until) })}>
            Resume
          </button>
        )}
        {(written > 0 || error !== null) && (
          <button onClick={() => openUndo({ key, prefix, from: String(applied.start), undoId: plan.id })}>
            <Undo2 aria-hidden /> Undo this undo
          </button>
        )}
        <button className="primary" autoFocus onClick={onClose}>
          Done
        </button>
      </footer>
    </>
  );
}

export function UndoDialog({
  initial,
  writable,
  onClose,
}: {
  initial: Selection;
  writable: boolean;
  onClose: () => void;
}) {
  const client = useQueryClient();
  const [request, setRequest] = useState({ selection: initial, force: false, lostLease: "skip" });
  const { selection } = request;
  const apply = useMutation({
    mutationFn: (plan: Plan) => post<Applied>("undo/apply", { id: plan.id }),
    onSettled: () =>
      void client.invalidateQueries({ predicate: ({ queryKey }) => !String(queryKey[0]).startsWith("undo") }),
  });
  const preview = useQuery({
    queryKey: ["undo/plan", request],
    queryFn: ({ signal }) => post<Plan>("undo/plan", request, signal),
    enabled: Boolean(selection.from),
    staleTime: Infinity,
    gcTime: 0,
  });
  // The dialog belongs to the page behind it. A running undo keeps it open, because only the dialog shows the result.
  useEffect(() => {
    if (apply.isPending) return undefined;
    addEventListener("popstate", onClose);
    return () => removeEventListener("popstate", onClose);
  }, [apply.isPending, onClose]);
  const select = (changes: Partial<Selection>) => setRequest({ ...request, selection: { ...selection, ...changes } });
  const plan = preview.data;
  const writes = plan ? plan.summary.create + plan.summary.update + plan.summary.delete : 0;
  const filters = [
    selection.author && `author ${selection.author}`,
    selection.cause,
    selection.undoId && `undo ${selection.undoId}`,
  ];

  if (apply.data) {
    return (
      <Dialog title="Undo" onClose={onClose}>
        <Result plan={apply.variables} applied={apply.data} selection={selection} onClose={onClose} />
      </Dialog>
    );
  }
  return (
    <Dialog title="Undo" isBusy={apply.isPending} onClose={onClose}>
      <fieldset className="filters" disabled={apply.isPending}>
        <Field
          wide
          label={selection.prefix ? "Prefix" : "Key"}
          hint="All keys"
          value={selection.key}
          onChange={(key) => select({ key })}
        />
        <Field
          isFirst
          label="Return to"
          hint="1234, 14:05 or 10m"
          value={selection.from ?? ""}
          onChange={(from) => select({ from: absolutePoint(from) })}
        />
        <Field
          label="Undo changes until"
          hint="Now"
          value={selection.to ?? ""}
          onChange={(to) => select({ to: absolutePoint(to) })}
        />
        <Choice
          label="If a lease is gone"
          value={request.lostLease}
          options={LOST_LEASES}
          onChange={(lostLease) => setRequest({ ...request, lostLease })}
        />
      </fieldset>
      <div className="body">
        {apply.error && (
          <Notice tone="bad">
            {apply.error.message} If the undo had started, the console has printed how to resume it.
          </Notice>
        )}
        {selection.from ? (
          <Loaded query={preview}>
            {({ id, from, summary, steps, skipped }) => (
              <>
                <p className="summary">
                  <span>Return to revision {from}:</span>
                  {(["create", "update", "delete", "skip"] as const).map((action) => (
                    <Badge key={action} tone={summary[action] > 0 ? ACTION_TONES[action] : "neutral"}>
                      {action} {count(summary[action])}
                    </Badge>
                  ))}
                  {filters.some(Boolean) && (
                    <span className="muted">Only changes of {filters.filter(Boolean).join(", ")}</span>
                  )}
                </p>
                {summary.skip > 0 && <Steps key={`skipped ${id}`} planId={id} steps={skipped} total={summary.skip} />}
                {(["delete", "update", "create"] as const).map(
                  (action) =>
                    summary[action] > 0 && (
                      <Steps
                        key={`${action} ${id}`}
                        planId={id}
                        steps={steps.filter((step) => step.action === action)}
                        total={summary[action]}
                      />
                    ),
                )}
                {writes === 0 && <Empty>There is nothing to write.</Empty>}
              </>
            )}
          </Loaded>
        ) : (
          <Empty>Enter the revision, time or age to return to.</Empty>
        )}
      </div>
      <footer>
        <label className="check">
          <input
            type="checkbox"
            checked={request.force}
            disabled={apply.isPending}
            onChange={(event) => setRequest({ ...request, force: event.target.checked })}
          />
          Overwrite later changes
        </label>
        {!writable && (
          <span className="muted">
            Read-only: start the console with <code>--allow-writes</code>
          </span>
        )}
        <button
          className="primary"
          disabled={!writable || writes === 0 || apply.isPending}
          onClick={() => {
            // The second click of a double click arrives before the button is disabled.
            if (plan && client.isMutating() === 0) apply.mutate(plan);
          }}
        >
          {apply.isPending ? "Writing…" : `Change ${plural(writes, "key")}`}
        </button>
      </footer>
    </Dialog>
  );
}
