// The JSON API of `quoratectl ui` (store/ctl/src/console). Keys are escaped text, which the server converts back to bytes.
import { useQuery, type UseQueryOptions } from "@tanstack/react-query";

export interface Session {
  title: string;
  user: string | null;
  writable: boolean;
  version: string;
}

export interface Member {
  id: string;
  name: string;
  urls: string[];
  learner: boolean;
  error?: string;
  status?: {
    leader: boolean;
    hasLeader: boolean;
    /** These two are unknown if only the metrics of the member are available. */
    leaderId: string | null;
    term: number | null;
    committed: number;
    applied: number;
    revision: number;
    size: number;
    sizeInUse: number;
    quota: number;
    errors: string[];
  };
}

export interface Cluster {
  members: Member[];
  /** Whether any member has a leader. */
  quorum: boolean;
  alarms: { member: string; type: string }[];
  keys: number | null;
  error: string | null;
  history: {
    revision: number;
    compactRevision: number;
    oldestRevision: number;
    oldestTime: string | null;
    retainedBytes: number;
    retentionMs: number;
    retentionBytes: number;
  } | null;
}

export interface Backup {
  name: string;
  time: string | null;
  revision: number | null;
  bytes: number | null;
  state: string;
}

export interface TreeEntry {
  key: string;
  /** 0 for a key, and otherwise the number of keys with this prefix. */
  keys: number;
  bytes: number;
  lease: string | null;
}

export interface TreePage {
  entries: TreeEntry[];
  next: string | null;
  keys: number;
  /** Read from one member without a quorum. */
  stale: boolean;
}

export const VIEWS = ["yaml", "json", "text", "hex"] as const;
export type View = (typeof VIEWS)[number];

export interface Version {
  modRevision: number;
  createRevision: number;
  version: number;
  lease: string | null;
  bytes: number;
  encoding: "text" | "json" | "protobuf" | "cbor" | "encrypted" | "binary";
  masked: boolean;
  views: Record<View, string | null>;
  editable: { text: string; escaped: boolean } | null;
}

export interface Commit {
  cause: "client" | "lease-expiry" | "lease-revoke" | "undo" | "replication" | "unknown";
  time?: string;
  user?: string;
  certificate?: string;
  address?: string;
  undoId?: string;
}

export type Action = "create" | "update" | "delete" | "skip";

export interface Change {
  revision: number;
  index: number;
  key: string;
  type: Action;
  commit: Commit;
}

export interface LogPage {
  changes: Change[];
  next: string | null;
  after: number;
  until: number;
}

export interface Diff {
  lines: { sign: "-" | "+" | " " | "@"; text: string }[];
  masked: boolean;
}

export interface DiffPage {
  keys: { key: string; type: Action; revision: number; commit: Commit; diff: Diff }[];
  next: string | null;
  from: number;
  to: number;
}

/** Keys, a period and authors. A point is a revision, a time or an age; an empty one is the start or the end of the history. */
export type Selection = {
  key: string;
  prefix: boolean;
  from?: string;
  to?: string;
  author?: string;
  cause?: string;
  undoId?: string;
};

export interface Step {
  index: number;
  key: string;
  action: Action;
  note: string;
}

export interface Plan {
  id: string;
  summary: Record<Action, number>;
  steps: Step[];
  skipped: Step[];
}

export interface UndoPlan extends Plan {
  from: number;
  until: number;
}

export interface Applied {
  /** A revision before the first write. */
  start: number;
  written: number;
  skippedCount: number;
  skipped: Step[];
  error: string | null;
}

export interface TopRow {
  name: string | null;
  requestsPerSecond: number;
  receivedBytesPerSecond: number;
  sentBytesPerSecond: number;
  watchers: number;
  keys?: number;
  storedBytes?: number;
}

export interface Top {
  users: TopRow[];
  clients: TopRow[];
  prefixes: TopRow[];
  members: number;
  warnings: string[];
}

export interface Lease {
  id: string;
  ttl: number;
  grantedTtl: number;
  keys: string[];
  keyCount: number;
}

export interface Range {
  scope: "key" | "prefix" | "from" | "range" | "all";
  key: string;
  end: string;
}

export interface Permission extends Range {
  read: boolean;
  write: boolean;
}

export interface Access {
  enabled: boolean;
  users: { name: string; roles: string[] }[];
  roles: { name: string; permissions: Permission[] }[];
}

export interface Finding {
  severity: "error" | "warning" | "note";
  check: string;
  message: string;
  remedy: string;
}

export interface Sample {
  time: number;
  members: { id: string; requests: number; seconds: number; size: number }[];
}

export interface Match {
  key: string;
  revision: number;
  excerpt?: string | null;
  /** A node of the v2 API. A directory has no value. */
  node?: { value: string | null; expires: string | null };
}

export interface SearchPage {
  matches: Match[];
  scanned: number;
  stale: boolean;
  next: string | null;
}

export interface Edit {
  /** The key and the revision that were shown. */
  original?: [string, number];
  result?: { key: string; value?: string; escaped: boolean; validate: string; lease: string; ttl: number };
}

export interface EditPreview {
  changes: { key: string; type: Action; diff: Diff }[];
}

export class ApiError extends Error {
  constructor(
    readonly status: number,
    message: string,
  ) {
    super(message);
  }
}

export type Parameters = Record<string, string | number | boolean | undefined>;

export function query(parameters: Parameters): string {
  const given = Object.entries(parameters).filter(
    ([, value]) => value !== undefined && value !== "" && value !== false,
  );
  return new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
}

/** Moves the token from the URL to the storage of this origin, so that copied links never contain it. */
export function takeToken(): boolean {
  const token = /^#token=(\w+)$/.exec(location.hash)?.[1];
  if (token === undefined) return false;
  localStorage.setItem("token", token);
  history.replaceState(null, "", "#/");
  // A shared link that was opened before the token is shown now.
  location.hash = localStorage.getItem("link") ?? "#/";
  localStorage.removeItem("link");
  return true;
}

async function send(path: string, init: RequestInit): Promise<Response> {
  const headers = {
    authorization: `Bearer ${localStorage.getItem("token") ?? ""}`,
    "content-type": "application/json",
  };
  const response = await fetch(`api/${path}`, { ...init, headers }).catch((error: unknown) => {
    throw init.signal?.aborted
      ? error
      : new ApiError(0, "The console has stopped. Start it again, and open the new URL.");
  });
  if (response.status === 401 && location.hash.startsWith("#/")) localStorage.setItem("link", location.hash);
  if (response.ok) return response;
  const isJson = response.headers.get("content-type") === "application/json";
  throw new ApiError(
    response.status,
    isJson ? ((await response.json()) as { error: string }).error : await response.text(),
  );
}

async function call<T>(path: string, init: RequestInit): Promise<T> {
  return (await (await send(path, init)).json()) as T;
}

/** Saves a response as a file. A plain link could not send the token. */
export async function download(path: string, parameters: Parameters, name: string): Promise<void> {
  const href = URL.createObjectURL(await (await send(`${path}?${query(parameters)}`, {})).blob());
  Object.assign(document.createElement("a"), { href, download: name }).click();
  URL.revokeObjectURL(href);
}

export function get<T>(path: string, parameters: Parameters, signal?: AbortSignal): Promise<T> {
  return call(`${path}?${query(parameters)}`, { signal });
}

export function post<T>(path: string, body: object, signal?: AbortSignal): Promise<T> {
  return call(path, { method: "POST", body: JSON.stringify(body), signal });
}

export function getOptions<T>(path: string, parameters: Parameters): UseQueryOptions<T> {
  return { queryKey: [path, parameters], queryFn: ({ signal }) => get<T>(path, parameters, signal) };
}

export function useGet<T>(path: string, parameters: Parameters = {}, options: Partial<UseQueryOptions<T>> = {}) {
  return useQuery({ ...getOptions<T>(path, parameters), ...options });
}
