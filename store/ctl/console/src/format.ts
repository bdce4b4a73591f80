// Numbers, sizes and times as text.

export function count(value: number): string {
  return value.toLocaleString("en-US", { maximumFractionDigits: value < 100 ? 1 : 0 });
}

export function plural(value: number, noun: string): string {
  return `${count(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/** In decimal units, as quoratectl prints sizes. */
export function size(bytes: number): string {
  const units = ["B", "kB", "MB", "GB", "TB"];
  const power = Math.min(units.length - 1, Math.floor(Math.log10(Math.max(1, bytes)) / 3));
  const value = bytes / 1000 ** power;
  return `${value.toFixed(power > 0 && value < 10 ? 1 : 0)} ${units[power] ?? ""}`;
}

/** The two largest units of a duration. */
export function duration(seconds: number): string {
  const whole = Math.max(0, Math.round(seconds));
  const parts = [
    [Math.floor(whole / 86400), "d"],
    [Math.floor(whole / 3600) % 24, "h"],
    [Math.floor(whole / 60) % 60, "min"],
    [whole % 60, "s"],
  ] as const;
  const first = parts.findIndex(([value]) => value > 0);
  const shown = first < 0 ? [] : parts.slice(first, first + 2).filter(([value]) => value > 0);
  return shown.map(([value, unit]) => `${value} ${unit}`).join(" ") || "0 s";
}

/** In the local time zone, with the date unless it is today. */
export function localTime(time: string): string {
  const date = new Date(time);
  const clock = date.toLocaleTimeString("en-GB");
  return date.toDateString() === new Date().toDateString() ? clock : `${date.toLocaleDateString("sv-SE")} ${clock}`;
}

/** Converts a time without a zone from the browser's zone, in which times are shown, to UTC. The server's zone may differ. */
export function absolutePoint(point: string): string {
  const [, day, clock] = /^(\d{4}-\d\d-\d\d)?[ T]?(\d\d?:\d\d(?::\d\d(?:\.\d+)?)?)?$/.exec(point.trim()) ?? [];
  if (day === undefined && clock === undefined) return point;
  const date = new Date(
    `${day ?? new Date().toLocaleDateString("sv-SE")}T${(clock ?? "00:00").replace(/^\d:/, "0$&")}`,
  );
  // A date such as 30 February would move to the next month. The server rejects it.
  const isValid = !Number.isNaN(date.getTime()) && (day === undefined || date.toLocaleDateString("sv-SE") === day);
  return isValid ? date.toISOString().replace(".000", "") : point;
}
