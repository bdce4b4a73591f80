// Previews an undo, and applies exactly the previewed plan.
import { useQuery } from "@tanstack/react-query";
import { Undo2 } from "lucide-react";
import { createContext, use, useEffect, useState } from "react";
import { post, type Applied, type Selection, type UndoPlan } from "../api";
import { useWrite } from "../environment";
import { absolutePoint, plural } from "../format";
import { Choice, Dialog, Empty, Field, Loaded, Notice } from "./basics";
import { PlanView, Steps, writesOf } from "./PlanView";

/** Opens the dialog. */
export const OpenUndo = createContext<(selection: Selection) => void>(() => undefined);

const LOST_LEASES: [string, string][] = [
  ["skip", "Skip the key"],
  ["detach", "Restore without a lease"],
  ["1h", "Attach a new lease of 1 h"],
];

function Result({
  plan,
  applied,
  selection,
  onClose,
}: {
  plan: UndoPlan;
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
  const [request, setRequest] = useState({ selection: initial, force: false, lostLease: "skip" });
  const { selection } = request;
  const apply = useWrite((plan: UndoPlan) => post<Applied>("undo/apply", { id: plan.id }));
  const preview = useQuery({
    queryKey: ["undo/plan", request],
    queryFn: ({ signal }) => post<UndoPlan>("undo/plan", request, signal),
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
  const writes = writesOf(plan);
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
            {(plan) => (
              <PlanView plan={plan} title={`Return to revision ${plan.from}`}>
                {filters.some(Boolean) && (
                  <span className="muted">Only changes of {filters.filter(Boolean).join(", ")}</span>
                )}
              </PlanView>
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
            if (plan) apply.start(plan);
          }}
        >
          {apply.isPending ? "Writing…" : `Change ${plural(writes, "key")}`}
        </button>
      </footer>
    </Dialog>
  );
}
