// Leases with their remaining time, and the keys of one lease.
import { use } from "react";
import { post, useGet, type Lease } from "../api";
import { Card, Empty, Field, Loaded, Meter, PageHeader, Table } from "../components/basics";
import { FormButton } from "../components/FormButton";
import { Environment } from "../environment";
import { count, duration, plural } from "../format";
import { go, keyLink, useRoute } from "../route";

const REFRESH_MS = 2000;

function LeaseKeys({ id }: { id: string }) {
  const lease = useGet<Lease>("lease", { id }, { refetchInterval: REFRESH_MS });
  const { writable } = use(Environment);
  const about =
    lease.data && lease.data.ttl >= 0 && `${plural(lease.data.keyCount, "key")}, ${duration(lease.data.ttl)} left`;
  return (
    <Card
      title={`Lease ${id}`}
      aside={
        <div className="actions">
          <span className="muted">{about}</span>
          {writable && about && (
            <FormButton
              small
              label="Revoke…"
              title={`Revoke lease ${id}`}
              submit="Revoke"
              onSubmit={() => post("lease/revoke", { id })}
            >
              <p>This deletes all keys of the lease, currently {count(lease.data.keyCount)}, and releases its locks.</p>
            </FormButton>
          )}
        </div>
      }
    >
      <Loaded query={lease}>
        {({ ttl, keys, keyCount }) =>
          keyCount === 0 ? (
            <Empty>{ttl < 0 ? "This lease has expired, or was revoked." : "No keys are attached."}</Empty>
          ) : (
            <ul className="list">
              {keys.map((key) => (
                <li key={key}>
                  <a className="mono wrap" href={keyLink(key)}>
                    {key}
                  </a>
                </li>
              ))}
              {keyCount > keys.length && <li className="muted">and {count(keyCount - keys.length)} more</li>}
            </ul>
          )
        }
      </Loaded>
    </Card>
  );
}

export function LeasesPage() {
  const route = useRoute();
  const [id, page] = [route.get("id"), Number(route.get("page")) || 0];
  const isRoot = use(Environment).ranges === null;
  const list = useGet<{ total: number; pageSize: number; leases: Lease[] }>(
    "leases",
    { page },
    { refetchInterval: REFRESH_MS, enabled: isRoot },
  );
  return (
    <div className="page">
      <PageHeader title="Leases" about="A lease's keys are deleted when it expires." />
      <div className="filters">
        <Field label="Lease ID" hint="Hexadecimal" value={id} onChange={(id) => go(route.with({ id }))} />
      </div>
      {id && <LeaseKeys id={id} />}
      {!isRoot ? (
        <Empty>The list of leases needs the root role.</Empty>
      ) : (
        <Loaded query={list}>
          {({ total, pageSize, leases }) => (
            <Card
              title={plural(total, "lease")}
              aside={
                <span className="actions">
                  {page > 0 && (
                    <a className="button small" href={route.with({ page: page - 1 })}>
                      Previous
                    </a>
                  )}
                  {(page + 1) * pageSize < total && (
                    <a className="button small" href={route.with({ page: page + 1 })}>
                      Next
                    </a>
                  )}
                </span>
              }
            >
              {leases.length === 0 ? (
                <Empty>No leases.</Empty>
              ) : (
                <Table columns={["ID", "Time left", "Remaining", "Granted TTL"]} numeric={["Remaining", "Granted TTL"]}>
                  {leases.map(({ id, ttl, grantedTtl }) => (
                    <tr key={id}>
                      <td className="mono name">
                        <a href={route.with({ id })}>{id}</a>
                      </td>
                      <td className="share">
                        <Meter part={ttl < 0 ? 0 : ttl / grantedTtl} />
                      </td>
                      <td className="number">{ttl < 0 ? "Expired" : duration(ttl)}</td>
                      <td className="number">{duration(grantedTtl)}</td>
                    </tr>
                  ))}
                </Table>
              )}
            </Card>
          )}
        </Loaded>
      )}
    </div>
  );
}
