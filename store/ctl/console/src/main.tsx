// Starts the console.
import { QueryClient, QueryClientProvider } from "@tanstack/react-query";
import { createRoot } from "react-dom/client";
import { takeToken } from "./api";
import { App } from "./App";
import "./style.css";

// The server already retries calls to the cluster. The network mode keeps loopback working on a machine that is offline.
const client = new QueryClient({
  defaultOptions: {
    queries: { retry: false, networkMode: "always", gcTime: 60_000 },
    mutations: { networkMode: "always" },
  },
});

takeToken();
addEventListener("hashchange", () => {
  if (takeToken()) void client.resetQueries();
});
const root = document.getElementById("root");
if (root) {
  createRoot(root).render(
    <QueryClientProvider client={client}>
      <App />
    </QueryClientProvider>,
  );
}
