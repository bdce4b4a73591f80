// Users, and the permissions of roles.
import { useGet, type Access, type Permission } from "../api";
import { Badge, Card, Empty, Loaded, Notice, PageHeader, Table } from "../components/basics";
import { link } from "../route";

function PermissionLine({ scope, name, end, read, write }: Omit<Permission, "key"> & { name: string }) {
  const label = { all: "all keys", key: "key", prefix: "prefix", from: "keys from", range: "keys from" }[scope];
  return (
    <div className="permission">
      <Badge tone={write ? "warning" : "good"}>{[read && "read", write && "write"].filter(Boolean).join(", ")}</Badge>
      <span className="muted">{label}</span>
      {scope !== "all" && (
        <a className="mono wrap" href={link("keys", scope === "key" ? { key: name } : { root: name })}>
          {name}
        </a>
      )}
      {scope === "range" && <span className="muted">to before</span>}
      {scope === "range" && <span className="mono wrap">{end}</span>}
    </div>
  );
}

export function AccessPage() {
  const access = useGet<Access>("access");
  return (
    <div className="page">
      <PageHeader title="Users and roles" about="Permissions apply to the history of a key as they do to the key." />
      <Loaded query={access}>
        {({ enabled, users, roles }) => (
          <>
            <Notice tone={enabled ? "good" : "warning"}>
              {enabled
                ? "Authentication is enabled."
                : "Authentication is disabled: every client may read and write all keys."}
            </Notice>
            <Card title="Users">
              {users.length === 0 ? (
                <Empty>No users.</Empty>
              ) : (
                <Table columns={["Name", "Roles"]}>
                  {users.map(({ name, roles }) => (
                    <tr key={name}>
                      <td className="wrap name">
                        <a href={link("changes", { author: name })}>{name}</a>
                      </td>
                      <td>
                        <span className="actions">
                          {roles.map((role) => (
                            <Badge key={role}>{role}</Badge>
                          ))}
                        </span>
                      </td>
                    </tr>
                  ))}
                </Table>
              )}
            </Card>
            <Card title="Roles">
              {roles.length === 0 ? (
                <Empty>No roles.</Empty>
              ) : (
                <Table columns={["Name", "Permissions"]}>
                  {roles.map(({ name, permissions }) => (
                    <tr key={name}>
                      <td className="wrap name">{name}</td>
                      <td>
                        {permissions.map(({ key, ...permission }, index) => (
                          <PermissionLine key={index} name={key} {...permission} />
                        ))}
                        {permissions.length === 0 && <span className="muted">None</span>}
                      </td>
                    </tr>
                  ))}
                </Table>
              )}
            </Card>
          </>
        )}
      </Loaded>
    </div>
  );
}
