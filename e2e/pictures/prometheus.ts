/** Asks Prometheus for the data of a dashboard, as Grafana's data source does. */
import type { Labels } from '@grafana/data';

import type { Dashboard, Filled, Panel, Series, Span, Target } from './dashboard';

/** What Grafana has rates cover when the data source is set to a scrape each 15 seconds, as it is by default. */
const RATE_INTERVAL = '1m';

type Sample = [seconds: number, value: string];

interface QueryResponse {
  error?: string;
  data?: { result: { metric: Labels; values: Sample[] }[] };
}

export class Prometheus {
  private readonly variables: Map<string, string>;

  /** All clusters are selected. */
  constructor(
    private readonly url: string,
    private readonly span: Span,
    dashboard: Dashboard,
  ) {
    this.variables = new Map(dashboard.templating.list.map(({ name, allValue }) => [name, allValue ?? '']));
    this.variables.set('__rate_interval', RATE_INTERVAL);
  }

  /** Fails for a panel without data, because a picture of it says nothing. */
  async fill(panel: Panel): Promise<Filled> {
    const series = (await Promise.all((panel.targets ?? []).map((target) => this.ask(target)))).flat();
    const isEmpty = series.every(({ values }) => values.every((value) => value === null));
    if (isEmpty && panel.type !== 'row') throw new Error(`no data for the panel "${panel.title}"`);
    return { panel, series };
  }

  private async ask(target: Target): Promise<Series[]> {
    const query = target.expr.replace(/\$(\w+)/g, (_, name: string) => {
      const value = this.variables.get(name);
      if (value === undefined) throw new Error(`the dashboard has no variable ${name}, which ${target.expr} uses`);
      return value;
    });
    const { from, to, step } = this.span;
    const [start, end] = [target.instant ? to : from, to].map((time) => String(time / 1000));
    const body = new URLSearchParams({ query, start, end, step: String(step / 1000) });
    const response = await fetch(`${this.url}/api/v1/query_range`, { method: 'POST', body });
    const parsed = (await response.json()) as QueryResponse;
    if (parsed.data === undefined) throw new Error(`${query}: ${parsed.error}`);
    return parsed.data.result.map(({ metric, values }) => {
      const known = new Map(values.map(([seconds, value]) => [seconds * 1000, Number(value)]));
      const found: Series = { name: legend(target, metric), labels: metric, times: [], values: [] };
      for (let time = target.instant ? to : from; time <= to; time += step) {
        const value = known.get(time);
        found.times.push(time);
        // A quantile of nothing is not a number.
        found.values.push(value !== undefined && Number.isFinite(value) ? value : null);
      }
      return found;
    });
  }
}

/** Where the legend is left open, Grafana shows the whole query for what has no labels. */
function legend({ legendFormat, expr }: Target, labels: Labels): string {
  return legendFormat.replace(/\{\{\s*(\w+)\s*\}\}/g, (_, label: string) => labels[label] ?? '') || expr;
}
