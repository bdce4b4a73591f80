// The page and its parameters live in the URL's fragment, so every view has a link that can be shared.
import { useSyncExternalStore } from "react";
import { query, type Parameters } from "./api";

export interface Route {
  page: string;
  get: (name: string) => string;
  /** The link to this page with some parameters changed. */
  with: (changes: Parameters) => string;
}

export function link(page: string, parameters: Parameters = {}): string {
  const search = query(parameters);
  return `#/${page}${search && `?${search}`}`;
}

export function keyLink(key: string, prefix = false): string {
  return link("keys", { key, prefix });
}

export function go(href: string): void {
  location.hash = href;
}

function subscribe(changed: () => void): () => void {
  addEventListener("hashchange", changed);
  return () => removeEventListener("hashchange", changed);
}

export function useRoute(): Route {
  const hash = useSyncExternalStore(subscribe, () => location.hash);
  const [, page = "", search = ""] = /^#\/([^?]*)\??(.*)$/.exec(hash) ?? [];
  const parameters = new URLSearchParams(search);
  return {
    page,
    get: (name) => parameters.get(name) ?? "",
    with: (changes) => link(page, { ...Object.fromEntries(parameters), ...changes }),
  };
}
