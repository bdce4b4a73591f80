// What all pages need to know about the console, its user and the cluster.
import { useMutation, useQueryClient } from "@tanstack/react-query";
import { createContext } from "react";
import type { Range } from "./api";

export const Environment = createContext<{
  /** False also while there is no quorum. */
  writable: boolean;
  hasQuorum: boolean;
  /** The keys that a restricted user may read; `null` for the root role. */
  ranges: Range[] | null;
}>({ writable: false, hasQuorum: true, ranges: null });

/** The prefixes among which a user must choose; `null` if it may read all keys. */
export function readablePrefixes(ranges: Range[] | null): string[] | null {
  if (ranges === null || ranges.some(({ scope }) => scope === "all")) return null;
  return ranges.filter(({ scope }) => scope === "prefix").map(({ key }) => key);
}

/** A write, after which all data is loaded again except for plans, which must stay as they were previewed. */
export function useWrite<Input, Output>(write: (input: Input) => Promise<Output>, onSuccess?: () => void) {
  const client = useQueryClient();
  const mutation = useMutation({
    mutationKey: ["write"],
    mutationFn: write,
    onSuccess,
    onSettled: () =>
      void client.invalidateQueries({
        predicate: ({ queryKey }) => !/\/(plan|step|preview)$/.test(String(queryKey[0])),
      }),
  });
  // The second click of a double click arrives before the button is disabled.
  const start = (input: Input) => {
    if (client.isMutating({ mutationKey: ["write"] }) === 0) mutation.mutate(input);
  };
  return { ...mutation, start };
}
