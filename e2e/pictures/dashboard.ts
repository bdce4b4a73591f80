/** What is read of a dashboard's JSON, and what Prometheus returned for it. */
import type { FieldConfigSource, Labels } from '@grafana/data';

export interface Target {
  refId: string;
  expr: string;
  legendFormat: string;
  instant?: boolean;
}

export interface Panel {
  type: string;
  title: string;
  description?: string;
  gridPos: { x: number; y: number; w: number; h: number };
  fieldConfig: FieldConfigSource;
  options: object;
  targets?: Target[];
}

export interface Dashboard {
  panels: Panel[];
  templating: { list: { name: string; allValue?: string }[] };
}

/** One line of a chart, with `null` for each step without a value, or one value. Times are in milliseconds. */
export interface Series {
  name: string;
  labels: Labels;
  times: number[];
  values: (number | null)[];
}

/** What a picture shows: from when to when, with a value each `step` milliseconds. */
export interface Span {
  from: number;
  to: number;
  step: number;
}

/** A panel with its data. A row, which is a heading, has none. */
export interface Filled {
  panel: Panel;
  series: Series[];
}

/** The rows with these titles, each followed by its panels. */
export function rows(dashboard: Dashboard, titles: string[]): Panel[] {
  let wanted = false;
  const panels = dashboard.panels.filter(({ type, title }) => {
    if (type === 'row') wanted = titles.includes(title);
    return wanted;
  });
  const missing = titles.filter((title) => !panels.some((panel) => panel.type === 'row' && panel.title === title));
  if (missing.length > 0) throw new Error(`the dashboard has no row with the title ${missing.join(' or ')}`);
  return panels;
}
