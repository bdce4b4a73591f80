// The steps of an undo, an import or a deletion, each with its difference.
import { ChevronRight } from "lucide-react";
import { useState, type ReactNode } from "react";
import type { Plan, Step } from "../api";
import { count } from "../format";
import { ACTION_TONES, ActionBadge, Badge, Empty } from "./basics";
import { FetchedDiff } from "./Code";

export const writesOf = (plan?: Plan) => (plan ? plan.summary.create + plan.summary.update + plan.summary.delete : 0);

export function Steps({ planId, steps, total }: { planId?: string; steps: Step[]; total: number }) {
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
          and {count(total - steps.length)} more; <code>quoratectl</code> lists all with <code>--dry-run</code>
        </li>
      )}
    </ol>
  );
}

export function PlanView({ plan, title, children }: { plan: Plan; title: string; children?: ReactNode }) {
  const { id, summary, steps, skipped } = plan;
  return (
    <>
      <p className="summary">
        <span>{title}:</span>
        {(["create", "update", "delete", "skip"] as const).map((action) => (
          <Badge key={action} tone={summary[action] > 0 ? ACTION_TONES[action] : "neutral"}>
            {action} {count(summary[action])}
          </Badge>
        ))}
        {children}
      </p>
      {(["skip", "delete", "update", "create"] as const).map(
        (action) =>
          summary[action] > 0 && (
            <Steps
              key={`${action} ${id}`}
              planId={id}
              steps={[...skipped, ...steps].filter((step) => step.action === action)}
              total={summary[action]}
            />
          ),
      )}
      {writesOf(plan) === 0 && <Empty>There is nothing to write.</Empty>}
    </>
  );
}
