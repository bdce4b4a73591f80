// The state of the cluster: members, size, alarms, history and backups.
import type { ReactNode } from "react";
import { useGet, type Backup, type Cluster, type Finding } from "../api";
import { Badge, Card, Empty, Loaded, Meter, Notice, PageHeader, Table, Time } from "../components/basics";
import { Charts } from "../components/Charts";
import { count, duration, plural, size } from "../format";

const REFRESH_MS = 2000;
const BACKUPS_REFRESH_MS = 60_000;
const FINDINGS_REFRESH_MS = 10_000;
const SEVERITY_TONES = { error: "bad", warning: "warning", note: "neutral" } as const;
const BACKUPS_SHOWN = 10;

function Stat({ name, value, children }: { name: string; value: ReactNode; children: ReactNode }) {
  return (
    <section className="card stat" aria-label={name}>
      <h2 className="muted">{name}</h2>
      <strong>{value}</strong>
      <div className="muted">{children}</div>
    </section>
  );
}

function Stats({ members, history, keys, alarms, quorum, error }: Cluster) {
  const up = members.filter(({ status }) => status).length;
  const status = (members.find(({ status }) => status?.leader) ?? members.find(({ status }) => status))?.status;
  const isHealthy =
    error === null &&
    up === members.length &&
    alarms.length === 0 &&
    members.every(({ status }) => status?.errors.length === 0);
  const [tone, health] =
    up === 0
      ? ["bad", "Unreachable"]
      : !quorum
        ? ["bad", "No quorum"]
        : isHealthy
          ? ["good", "Healthy"]
          : ["warning", "Degraded"];
  const used = status && status.quota > 0 ? status.sizeInUse / status.quota : 0;
  return (
    <div className="stats">
      <Stat
        name="Health"
        value={
          <>
            <span className={`dot ${tone}`} /> {health}
          </>
        }
      >
        {up} of {plural(members.length, "member")} reached, {plural(alarms.length, "alarm")}
      </Stat>
      <Stat name="Keys" value={keys === null ? "–" : count(keys)}>
        Revision {status?.revision ?? "unknown"}
      </Stat>
      <Stat name="Size in use" value={status ? size(status.sizeInUse) : "–"}>
        {status && status.quota > 0 ? `${(used * 100).toFixed(0)} % of the quota of ${size(status.quota)}` : "No quota"}
        <Meter part={used} tone={used > 0.8 ? "bad" : "accent"} />
      </Stat>
      <Stat
        name="History"
        value={history?.oldestTime ? duration((Date.now() - Date.parse(history.oldestTime)) / 1000) : "–"}
      >
        {history && `From revision ${history.oldestRevision}. `}
        {history?.retentionMs === 0 && "Compacted history is not retained."}
        {history &&
          history.retentionMs > 0 &&
          `Retains ${size(history.retainedBytes)}, for up to ${duration(history.retentionMs / 1000)}.`}
      </Stat>
    </div>
  );
}

function Members({ members, quorum }: Cluster) {
  const nameOf = (id: string | null) => members.find((member) => member.id === id)?.name ?? "Unknown";
  const committed = Math.max(...members.map(({ status }) => status?.committed ?? 0));
  const numeric = ["Term", "Raft index", "Applied index", "Lag", "Size"];
  return (
    <Card title="Members">
      <Table columns={["Name", "Role", "ID and client URLs", "Its leader", ...numeric]} numeric={numeric}>
        {members
          .toSorted((one, other) => one.name.localeCompare(other.name))
          .map(({ id, name, urls, learner, status, error }) => (
            <tr key={id + name}>
              <td>
                <span
                  className={`dot ${!status ? "bad" : status.errors.length > 0 || !status.hasLeader ? "warning" : "good"}`}
                />{" "}
                {name || "(not started)"}
              </td>
              <td>
                <Badge tone={status?.leader ? "accent" : "neutral"}>
                  {learner
                    ? "Learner"
                    : !status
                      ? "Unknown"
                      : status.leader
                        ? "Leader"
                        : status.hasLeader
                          ? "Follower"
                          : "Voter"}
                </Badge>{" "}
                {!quorum && status?.committed === committed && <Badge tone="warning">Newest log</Badge>}
              </td>
              <td className="mono muted wrap">{[id, ...urls].join("\n")}</td>
              {status ? (
                <>
                  <td>{status.hasLeader ? nameOf(status.leaderId) : "None"}</td>
                  <td className="number">{status.term ?? "–"}</td>
                  <td className="number">{count(status.committed)}</td>
                  <td className="number">{count(status.applied)}</td>
                  <td className="number" title="Committed entries that this member has not applied">
                    {count(Math.max(0, committed - status.applied))}
                  </td>
                  <td className="number">{size(status.size)}</td>
                </>
              ) : (
                <td colSpan={numeric.length + 1} className="error wrap">
                  {error}
                </td>
              )}
            </tr>
          ))}
      </Table>
    </Card>
  );
}

function Findings({ state }: { state: string }) {
  // The parameter only discards the findings from before a member or the leader was lost or regained.
  const report = useGet<{ findings: Finding[] }>(
    "findings",
    { state },
    { refetchInterval: FINDINGS_REFRESH_MS, gcTime: 0 },
  );
  return (
    <Card title="Findings" aside={<code className="muted">quoratectl doctor</code>}>
      <Loaded query={report}>
        {({ findings }) =>
          findings.length === 0 ? (
            <Empty>No problems found.</Empty>
          ) : (
            <ul className="list">
              {findings.map(({ severity, message, remedy }) => (
                <li key={message} className="wrap">
                  <Badge tone={SEVERITY_TONES[severity]}>{severity}</Badge> {message}
                  <span className="note">Remedy: {remedy}</span>
                </li>
              ))}
            </ul>
          )
        }
      </Loaded>
    </Card>
  );
}

function Backups() {
  const list = useGet<{ backups: Backup[] | null }>(
    "backups",
    {},
    { refetchInterval: BACKUPS_REFRESH_MS, refetchOnWindowFocus: false },
  );
  const total = list.data?.backups?.length ?? 0;
  return (
    <Card
      title="Backups"
      aside={
        total > BACKUPS_SHOWN && (
          <span className="muted">
            The newest {BACKUPS_SHOWN} of {count(total)}
          </span>
        )
      }
    >
      <Loaded query={list}>
        {({ backups }) =>
          backups === null ? (
            <Empty>
              To list backups, start the console with <code>--backups=URL</code>.
            </Empty>
          ) : backups.length === 0 ? (
            <Empty>There are no backups.</Empty>
          ) : (
            <Table columns={["Name", "Time", "State", "Revision", "Size"]} numeric={["Revision", "Size"]}>
              {backups.slice(0, BACKUPS_SHOWN).map(({ name, time, revision, bytes, state }, index) => (
                <tr key={index}>
                  <td className="mono">{name}</td>
                  <td>
                    <Time time={time} />
                  </td>
                  <td className="wrap">{state}</td>
                  <td className="number">{revision}</td>
                  <td className="number">{bytes !== null && size(bytes)}</td>
                </tr>
              ))}
            </Table>
          )
        }
      </Loaded>
    </Card>
  );
}

export function ClusterPage() {
  const cluster = useGet<Cluster>("cluster", {}, { refetchInterval: REFRESH_MS });
  return (
    <div className="page">
      <PageHeader title="Cluster" about="Members, size, alarms and backups." />
      <Loaded query={cluster}>
        {(cluster) => (
          <>
            {!cluster.quorum && cluster.members.some(({ status }) => status) && (
              <Notice tone="bad">
                No member that responds has a leader, so writes and linearizable reads fail. Bring back a majority of
                the voters. Only if they are permanently lost, recover from the survivor with the newest log; writes
                that it lacks are then lost.
              </Notice>
            )}
            {cluster.error !== null && <Notice tone="bad">{cluster.error}</Notice>}
            {cluster.alarms.map(({ member, type }) => (
              <Notice key={member + type} tone="bad">
                Alarm {type} on member {cluster.members.find(({ id }) => id === member)?.name ?? member}
              </Notice>
            ))}
            {cluster.members.flatMap(({ id, name, status }) =>
              status?.errors.map((error) => (
                <Notice key={id + error} tone="warning">
                  {name}: {error}
                </Notice>
              )),
            )}
            <Stats {...cluster} />
            <Charts />
            <Members {...cluster} />
            <Findings state={cluster.members.map(({ status }) => status?.hasLeader).join()} />
          </>
        )}
      </Loaded>
      <Backups />
    </div>
  );
}
