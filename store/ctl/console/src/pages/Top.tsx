// Which users, clients and prefixes cause the requests, bytes, watchers and stored size.
import { useGet, type Top, type TopRow } from "../api";
import { Card, Choice, Empty, Field, Loaded, Meter, Notice, PageHeader, Table } from "../components/basics";
import { count, size } from "../format";
import { go, link, useRoute } from "../route";

/** The pause between two samples, each of which takes two seconds. */
const PAUSE_MS = 500;
const RANKS = {
  requests: (row: TopRow) => row.requestsPerSecond,
  bytes: (row: TopRow) => row.receivedBytesPerSecond + row.sentBytesPerSecond,
  watchers: (row: TopRow) => row.watchers,
  stored: (row: TopRow) => row.storedBytes ?? 0,
};
type Rank = keyof typeof RANKS;
const RANK_NAMES: [Rank, string][] = [
  ["requests", "Requests"],
  ["bytes", "Bytes"],
  ["watchers", "Watchers"],
  ["stored", "Stored size"],
];

function Rows(props: {
  title: string;
  unnamed: string;
  rows: TopRow[];
  rank: Rank;
  hasSizes?: boolean;
  href: (name: string) => string;
}) {
  const { title, unnamed, rows, rank, hasSizes, href } = props;
  const highest = Math.max(...rows.map(RANKS[rank]));
  const numeric = ["Requests/s", "Received/s", "Sent/s", "Watchers", ...(hasSizes ? ["Keys", "Stored"] : [])];
  return (
    <Card title={title}>
      {rows.length === 0 ? (
        <Empty>No activity.</Empty>
      ) : (
        <Table columns={["Name", "Share", ...numeric]} numeric={numeric}>
          {rows.map((row) => (
            <tr key={JSON.stringify(row.name)}>
              <td className="mono wrap name">
                {row.name ? (
                  <a href={href(row.name)}>{row.name}</a>
                ) : (
                  <span className="muted">{row.name === null ? unnamed : "(top level)"}</span>
                )}
              </td>
              <td className="share">
                <Meter part={RANKS[rank](row) / highest} />
              </td>
              <td className="number">{count(row.requestsPerSecond)}</td>
              <td className="number">{size(row.receivedBytesPerSecond)}</td>
              <td className="number">{size(row.sentBytesPerSecond)}</td>
              <td className="number">{count(row.watchers)}</td>
              {hasSizes && <td className="number">{count(row.keys ?? 0)}</td>}
              {hasSizes && <td className="number">{size(row.storedBytes ?? 0)}</td>}
            </tr>
          ))}
        </Table>
      )}
    </Card>
  );
}

export function TopPage() {
  const route = useRoute();
  const [prefix, depth] = [route.get("prefix"), route.get("depth") || "2"];
  const rank = RANK_NAMES.find(([rank]) => rank === route.get("sort"))?.[0] ?? "requests";
  const top = useGet<Top>("top", { prefix, depth, sort: rank }, { refetchInterval: PAUSE_MS });
  const set = (name: string) => (value: string) => go(route.with({ [name]: value }));
  const changesOf = (author: string) => link("changes", { author, key: prefix });
  return (
    <div className="page">
      <PageHeader title="Top" about="The load on all members in the last two seconds, and the stored size." />
      <div className="filters">
        <Field wide label="Prefix" hint="All keys" value={prefix} onChange={set("prefix")} />
        <Choice
          label="Depth"
          value={depth}
          options={["1", "2", "3", "4"].map((one) => [one, one])}
          onChange={set("depth")}
        />
        <Choice label="Sort by" value={rank} options={RANK_NAMES} onChange={set("sort")} />
      </div>
      <Loaded query={top}>
        {({ users, clients, prefixes, warnings }) => (
          <>
            {warnings.map((warning) => (
              <Notice key={warning} tone="warning">
                {warning}
              </Notice>
            ))}
            <Rows
              title="Prefixes"
              unnamed="(no key)"
              rows={prefixes}
              rank={rank}
              hasSizes
              href={(prefix) => route.with({ prefix, depth: 1 })}
            />
            <Rows title="Users" unnamed="(anonymous)" rows={users} rank={rank} href={changesOf} />
            <Rows title="Clients" unnamed="(unknown)" rows={clients} rank={rank} href={changesOf} />
          </>
        )}
      </Loaded>
    </div>
  );
}
