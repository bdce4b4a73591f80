// Small charts of the last minutes, from the counters of all members.
import { useQuery, useQueryClient } from "@tanstack/react-query";
import { get, type Sample } from "../api";
import { count, size } from "../format";

const INTERVAL_MS = 2000;
const PERIOD_MS = 120_000;

/** A member that is new, or whose counters were reset by a restart, is left out. */
function rates(before: Sample, now: Sample) {
  let [requests, seconds] = [0, 0];
  for (const member of now.members) {
    const earlier =
      before.members.find(({ id, requests }) => id === member.id && requests <= member.requests) ?? member;
    requests += member.requests - earlier.requests;
    seconds += member.seconds - earlier.seconds;
  }
  return {
    time: now.time,
    requests: (1000 * requests) / Math.max(1, now.time - before.time),
    latency: requests > 0 ? (1000 * seconds) / requests : 0,
    size: Math.max(0, ...now.members.map(({ size }) => size)),
  };
}

const CHARTS = [
  { field: "requests", name: "Requests", format: (value: number) => `${count(value)}/s` },
  { field: "latency", name: "Mean latency", format: (value: number) => `${count(value)} ms` },
  { field: "size", name: "Database size", format: size },
] as const;

export function Charts() {
  const client = useQueryClient();
  const { data: samples = [] } = useQuery({
    queryKey: ["sample"],
    refetchInterval: INTERVAL_MS,
    queryFn: async ({ signal }) => {
      const sample = await get<Sample>("sample", {}, signal);
      return [...(client.getQueryData<Sample[]>(["sample"]) ?? []), sample].filter(
        ({ time }) => sample.time - time <= PERIOD_MS,
      );
    },
  });
  const points = samples.slice(1).map((sample, index) => rates(samples[index] ?? sample, sample));
  const isMissing = samples.at(-1)?.members.length === 0;
  const last = isMissing ? undefined : points.at(-1);
  return (
    <div className="stats">
      {CHARTS.map(({ field, name, format }) => {
        const peak = Math.max(0, ...points.map((point) => point[field]));
        const line =
          last &&
          points.map(
            (point) =>
              `${100 - (100 * (last.time - point.time)) / PERIOD_MS},${39 - (38 * point[field]) / (peak || 1)}`,
          );
        return (
          <section key={field} className="card stat" aria-label={name}>
            <h2 className="muted">{name}</h2>
            <strong>{last ? format(last[field]) : "–"}</strong>
            <svg className="chart" viewBox="0 0 100 40" preserveAspectRatio="none" aria-hidden>
              <polyline points={line?.join(" ")} />
            </svg>
            <div className="muted">
              {isMissing ? "No member serves its metrics here" : `Last 2 min, peak ${format(peak)}`}
            </div>
          </section>
        );
      })}
    </div>
  );
}
