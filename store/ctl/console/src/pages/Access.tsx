// Users and the permissions of roles, and the forms that change them.
import { X } from "lucide-react";
import { use, type ReactNode } from "react";
import { post, useGet, type Access, type Permission } from "../api";
import { Badge, Card, Empty, Loaded, Notice, PageHeader, Table } from "../components/basics";
import { FormButton, Input, Select } from "../components/FormButton";
import { Environment } from "../environment";
import { link } from "../route";

const SCOPES: [string, string][] = [
  ["prefix", "A prefix"],
  ["key", "One key"],
  ["all", "All keys"],
];
const ACCESS: [string, string][] = [
  ["read", "Read"],
  ["write", "Write"],
  ["readwrite", "Read and write"],
];

/** Sends `change` with the fields of the form. */
function Change({
  label,
  title,
  change,
  children,
}: {
  label: ReactNode;
  title: string;
  change: Record<string, string>;
  children: ReactNode;
}) {
  return (
    use(Environment).writable && (
      <FormButton
        small
        label={label}
        title={title}
        submit="Confirm"
        onSubmit={(fields) => post("access/change", { ...fields, ...change })}
      >
        {children}
      </FormButton>
    )
  );
}

function UserActions({ user, others }: { user: string; others: string[] }) {
  return (
    <div className="actions end">
      <Change label="Grant a role…" title={`Grant a role to ${user}`} change={{ action: "grant-role", user }}>
        <Select label="Role" name="role" options={["", ...others].map((role) => [role, role])} />
      </Change>
      <Change label="Set the password…" title={`Set the password of ${user}`} change={{ action: "set-password", user }}>
        <Input isSecret label="Password" name="password" />
        <p>Clients with the old password are denied, including a console of this user.</p>
      </Change>
      <Change label="Delete…" title={`Delete user ${user}`} change={{ action: "delete-user", user }}>
        <p>Its clients lose their access. This cannot be undone.</p>
      </Change>
    </div>
  );
}

function RoleActions({ role }: { role: string }) {
  return (
    <div className="actions end">
      <Change
        label="Grant a permission…"
        title={`Grant a permission to ${role}`}
        change={{ action: "grant-permission", role }}
      >
        <Select label="Access" name="access" options={ACCESS} />
        <Select label="Scope" name="scope" options={SCOPES} />
        <Input label="Key or prefix" name="key" hint="/app/" />
      </Change>
      <Change label="Delete…" title={`Delete role ${role}`} change={{ action: "delete-role", role }}>
        <p>Its users lose its permissions. This cannot be undone.</p>
      </Change>
    </div>
  );
}

function PermissionLine({
  role,
  scope,
  name,
  end,
  read,
  write,
}: Omit<Permission, "key"> & { role: string; name: string }) {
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
      <Change
        label={<X aria-hidden />}
        title={`Revoke ${label} ${scope === "all" ? "" : name} from ${role}`}
        change={{ action: "revoke-permission", role, key: name, end }}
      >
        <p>The users of this role lose this permission.</p>
      </Change>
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
            <Card
              title="Users"
              aside={
                <Change label="Add a user…" title="Add a user" change={{ action: "add-user" }}>
                  <Input label="Name" name="user" />
                  <Input isSecret label="Password" name="password" hint="Empty for a login by certificate only" />
                </Change>
              }
            >
              {users.length === 0 ? (
                <Empty>No users.</Empty>
              ) : (
                <Table columns={["Name", "Roles"]}>
                  {users.map(({ name, roles: granted }) => (
                    <tr key={name}>
                      <td className="wrap name">
                        <a href={link("changes", { author: name })}>{name}</a>
                      </td>
                      <td>
                        <div className="actions">
                          {granted.map((role) => (
                            <div key={role} className="permission">
                              <Badge>{role}</Badge>
                              <Change
                                label={<X aria-hidden />}
                                title={`Revoke role ${role} from ${name}`}
                                change={{ action: "revoke-role", user: name, role }}
                              >
                                <p>The user loses the permissions of this role.</p>
                              </Change>
                            </div>
                          ))}
                          <UserActions
                            user={name}
                            others={[...new Set([...roles.map(({ name }) => name), "root"])].filter(
                              (role) => !granted.includes(role),
                            )}
                          />
                        </div>
                      </td>
                    </tr>
                  ))}
                </Table>
              )}
            </Card>
            <Card
              title="Roles"
              aside={
                <Change label="Add a role…" title="Add a role" change={{ action: "add-role" }}>
                  <Input label="Name" name="role" />
                </Change>
              }
            >
              {roles.length === 0 ? (
                <Empty>No roles.</Empty>
              ) : (
                <Table columns={["Name", "Permissions"]}>
                  {roles.map(({ name, permissions }) => (
                    <tr key={name}>
                      <td className="wrap name">{name}</td>
                      <td>
                        <div className="actions">
                          <div>
                            {permissions.map(({ key, ...permission }, index) => (
                              <PermissionLine role={name} key={`${key} ${index}`} name={key} {...permission} />
                            ))}
                            {permissions.length === 0 && <span className="muted">None</span>}
                          </div>
                          <RoleActions role={name} />
                        </div>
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
