// Searches keys and values. It asks for one bounded page after another, until it has enough matches or is stopped.
import { useInfiniteQuery, useQueryClient } from "@tanstack/react-query";
import { useEffect, useState } from "react";
import { get, type Match, type Parameters, type SearchPage as Page } from "../api";
import { Badge, Card, Checkbox, Empty, Field, Loaded, PageHeader, Stale, Tabs, Time } from "../components/basics";
import { Code } from "../components/Code";
import { count, plural } from "../format";
import { go, keyLink, useRoute } from "../route";

const MATCHES_STEP = 200;
const OPTIONS = [
  ["values", "Search values too"],
  ["regex", "Regular expression"],
  ["case", "Match case"],
] as const;

function Result({ match: { key, revision, excerpt, node } }: { match: Match }) {
  if (!node)
    return (
      <li>
        <a className="mono wrap" href={keyLink(key)}>
          {key}
        </a>
        {excerpt && <div className="mono muted clip">{excerpt}</div>}
      </li>
    );
  return (
    <li>
      <div className="actions">
        <span className="mono wrap grow">{key}</span>
        {node.value === null && <Badge>directory</Badge>}
        {node.expires !== null && (
          <span className="muted">
            Expires <Time time={node.expires} />
          </span>
        )}
        <span className="muted">Index {revision}</span>
      </div>
      {node.value !== null && <Code text={node.value} isStructured={false} />}
    </li>
  );
}

function Results({ parameters }: { parameters: Parameters }) {
  const client = useQueryClient();
  const [wanted, setWanted] = useState(MATCHES_STEP);
  const queryKey = ["search", parameters];
  const search = useInfiniteQuery({
    queryKey,
    queryFn: ({ pageParam, signal }) => get<Page>("search", { ...parameters, start: pageParam }, signal),
    initialPageParam: "",
    getNextPageParam: ({ next }) => next,
    staleTime: Infinity,
    gcTime: 0,
  });
  const { data, hasNextPage, isFetching, isError, fetchNextPage } = search;
  const matches = data?.pages.flatMap((page) => page.matches) ?? [];
  const isRunning = hasNextPage && !isError && matches.length < wanted;
  useEffect(() => {
    if (isRunning && !isFetching) void fetchNextPage();
  }, [isRunning, isFetching, fetchNextPage, data]);
  const toggle = () => {
    setWanted(isRunning ? 0 : matches.length + MATCHES_STEP);
    void (isRunning ? client.cancelQueries({ queryKey }) : fetchNextPage());
  };
  return (
    <Loaded query={search}>
      {({ pages }) => (
        <>
          {pages.some(({ stale }) => stale) && <Stale />}
          <Card
            title="Results"
            aside={
              <span className="actions">
                <span className="muted">
                  {isRunning ? "Searching" : hasNextPage ? "Stopped" : "Finished"}: {count(matches.length)} of{" "}
                  {plural(
                    pages.reduce((sum, { scanned }) => sum + scanned, 0),
                    "key",
                  )}{" "}
                  searched
                </span>
                {hasNextPage && (
                  <button className="small" onClick={toggle}>
                    {isRunning ? "Stop" : "Continue"}
                  </button>
                )}
              </span>
            }
          >
            {matches.length === 0 ? (
              <Empty>No matches{hasNextPage && " so far"}.</Empty>
            ) : (
              <ul className="list">
                {matches.map((match) => (
                  <Result key={match.key} match={match} />
                ))}
              </ul>
            )}
          </Card>
        </>
      )}
    </Loaded>
  );
}

export function SearchPage() {
  const route = useRoute();
  const parameters = Object.fromEntries(
    ["key", "text", "values", "regex", "case", "v2"].map((name) => [name, route.get(name)]),
  );
  const field = (name: string) => ({
    value: route.get(name),
    onChange: (value: string) => go(route.with({ [name]: value })),
  });
  return (
    <div className="page">
      <PageHeader title="Search" about="Finds text in the keys and values that you may read.">
        <Tabs
          label="API"
          tabs={[
            { name: "v3 keys", href: route.with({ v2: false }), current: !parameters.v2 },
            { name: "v2 keys", href: route.with({ v2: true }), current: Boolean(parameters.v2) },
          ]}
        />
      </PageHeader>
      <div className="filters">
        <Field wide label="Text" hint="Any" {...field("text")} />
        <Field wide label="Prefix" hint="All keys" {...field("key")} />
      </div>
      <div className="filters">
        {OPTIONS.map(([name, label]) => (
          <Checkbox
            key={name}
            label={label}
            checked={route.get(name) !== ""}
            onChange={(checked) => go(route.with({ [name]: checked }))}
          />
        ))}
      </div>
      <Results key={JSON.stringify(parameters)} parameters={parameters} />
    </div>
  );
}
