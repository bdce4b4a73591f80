// The frame around all pages: navigation, theme, keyboard shortcuts and the undo dialog.
import { Activity, History, Keyboard, KeyRound, Lock, Moon, Search, Server, Sun, Timer, Users } from "lucide-react";
import { useEffect, useState, useSyncExternalStore } from "react";
import { useGet, type Cluster, type Range, type Selection, type Session } from "./api";
import { Badge, Dialog, Empty, Notice } from "./components/basics";
import { OpenUndo, UndoDialog } from "./components/UndoDialog";
import { Environment } from "./environment";
import { AccessPage } from "./pages/Access";
import { ChangesPage } from "./pages/Changes";
import { ClusterPage } from "./pages/Cluster";
import { KeysPage } from "./pages/Keys";
import { LeasesPage } from "./pages/Leases";
import { SearchPage } from "./pages/Search";
import { TopPage } from "./pages/Top";
import { go, link, useRoute } from "./route";

const PAGES = [
  { page: "", name: "Cluster", Icon: Server, Page: ClusterPage },
  { page: "keys", name: "Keys", Icon: KeyRound, Page: KeysPage },
  { page: "changes", name: "Changes", Icon: History, Page: ChangesPage },
  { page: "top", name: "Top", Icon: Activity, Page: TopPage },
  { page: "leases", name: "Leases", Icon: Timer, Page: LeasesPage },
  { page: "access", name: "Users and roles", Icon: Users, Page: AccessPage },
  { page: "search", name: "Search", Icon: Search, Page: SearchPage },
] as const;

const ROOT_PAGES: string[] = ["top", "access"];
const QUORUM_PAGES: string[] = ["changes", "top", "leases", "access"];
const REFRESH_MS = 5000;

const SHORTCUTS = [
  ["1 – 7", "Open a page"],
  ["/", "Go to the first field"],
  ["↑ ↓", "Move in the key tree"],
  ["→ ←", "Expand or collapse a prefix"],
  ["Enter", "Open a key or a change"],
  ["Esc", "Leave a field, or close a dialog"],
  ["?", "Show this list"],
] as const;

const DARK = matchMedia("(prefers-color-scheme: dark)");

function subscribeToTheme(changed: () => void): () => void {
  DARK.addEventListener("change", changed);
  return () => DARK.removeEventListener("change", changed);
}

function useTheme(): [boolean, () => void] {
  const [theme, setTheme] = useState(localStorage.getItem("theme"));
  const prefersDark = useSyncExternalStore(subscribeToTheme, () => DARK.matches);
  const isDark = theme ? theme === "dark" : prefersDark;
  useEffect(() => {
    if (theme) {
      localStorage.setItem("theme", theme);
      document.documentElement.dataset.theme = theme;
    }
  }, [theme]);
  return [isDark, () => setTheme(isDark ? "light" : "dark")];
}

function useShortcuts(showHelp: (shown: boolean) => void): void {
  useEffect(() => {
    const pressed = (event: KeyboardEvent) => {
      if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
      if (event.target instanceof HTMLInputElement || event.target instanceof HTMLSelectElement) {
        if (event.key === "Escape") event.target.blur();
        return;
      }
      const target = /^\d$/.test(event.key) ? PAGES[Number(event.key) - 1] : undefined;
      if (target) go(link(target.page));
      else if (event.key === "/") document.querySelector<HTMLElement>("main input")?.focus();
      else if (event.key === "?") showHelp(true);
      else return;
      event.preventDefault();
    };
    addEventListener("keydown", pressed);
    return () => removeEventListener("keydown", pressed);
  }, [showHelp]);
}

export function App() {
  const route = useRoute();
  const session = useGet<Session>("session");
  const hasQuorum =
    useGet<Cluster>("cluster", {}, { refetchInterval: REFRESH_MS, enabled: session.isSuccess }).data?.quorum ?? true;
  const readable = useGet<{ ranges: Range[] | null }>(
    "readable",
    {},
    { refetchInterval: REFRESH_MS, enabled: session.isSuccess },
  );
  const ranges = readable.data?.ranges ?? null;
  const [undo, setUndo] = useState<Selection>();
  const [showsHelp, showHelp] = useState(false);
  const [isDark, toggleTheme] = useTheme();
  useShortcuts(showHelp);
  const current = PAGES.find(({ page }) => page === route.page) ?? PAGES[0];
  useEffect(() => {
    document.title = `${current.name} · Quorate`;
  }, [current]);

  if (!session.data) {
    return (
      <main className="gate">
        <img src="icon.svg" alt="" width={48} height={48} />
        <h1>Quorate console</h1>
        {session.error && <Notice tone="warning">{session.error.message}</Notice>}
      </main>
    );
  }
  const { title, user, writable } = session.data;
  const lacks =
    ranges !== null && ROOT_PAGES.includes(current.page)
      ? "the root role"
      : !hasQuorum && QUORUM_PAGES.includes(current.page)
        ? "a quorum"
        : undefined;
  return (
    <Environment value={{ writable: writable && hasQuorum, hasQuorum, ranges }}>
      <OpenUndo value={setUndo}>
        <div className="app">
          <nav aria-label="Pages">
            <div className="brand">
              <img src="icon.svg" alt="" width={28} height={28} />
              <div>
                <strong>Quorate</strong>
                <span className="muted clip" title={title}>
                  {title}
                </span>
              </div>
            </div>
            {PAGES.map(({ page, name, Icon }, index) => (
              <a
                key={page}
                href={link(page)}
                aria-label={name}
                aria-current={page === current.page ? "page" : undefined}
              >
                <Icon aria-hidden />
                <span>{name}</span>
                <kbd aria-hidden>{index + 1}</kbd>
              </a>
            ))}
            <footer>
              {!hasQuorum && (
                <a className="badge bad" href={link("")}>
                  No quorum
                </a>
              )}
              {user !== null && <span className="muted clip">Signed in as {user}</span>}
              <Badge tone={writable ? "warning" : "neutral"}>
                {!writable && <Lock aria-hidden />}
                {writable ? "Writes allowed" : "Read-only"}
              </Badge>
              <button className="icon" aria-label="Keyboard shortcuts" onClick={() => showHelp(true)}>
                <Keyboard aria-hidden />
              </button>
              <button
                className="icon"
                aria-label={isDark ? "Use the light theme" : "Use the dark theme"}
                onClick={toggleTheme}
              >
                {isDark ? <Sun aria-hidden /> : <Moon aria-hidden />}
              </button>
            </footer>
          </nav>
          <main>
            {lacks ? (
              <div className="page">
                <h1>{current.name}</h1>
                <Notice>This page needs {lacks}.</Notice>
              </div>
            ) : current.page === "" || readable.isFetched ? (
              <current.Page />
            ) : (
              <Empty>Loading…</Empty>
            )}
          </main>
        </div>
        {undo && (
          <UndoDialog
            key={JSON.stringify(undo)}
            initial={undo}
            writable={writable}
            onClose={() => setUndo(undefined)}
          />
        )}
        {showsHelp && (
          <Dialog title="Keyboard shortcuts" onClose={() => showHelp(false)}>
            <dl className="shortcuts">
              {SHORTCUTS.map(([keys, effect]) => (
                <div key={keys}>
                  <dt>
                    <kbd>{keys}</kbd>
                  </dt>
                  <dd>{effect}</dd>
                </div>
              ))}
            </dl>
          </Dialog>
        )}
      </OpenUndo>
    </Environment>
  );
}
