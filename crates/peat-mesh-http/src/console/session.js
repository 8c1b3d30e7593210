// Who uses the console, and what this person can do.
import { createContext, useContext } from "./preact.js";
import { call } from "./api.js";
import { usePoll } from "./hooks.js";

/** How often an open console checks whether its login is due for a renewal, in milliseconds. */
const RENEWAL_CHECK_MS = 60_000;

/** The response of `GET /login`. */
export const Session = createContext();

export function useSession() {
  const who = useContext(Session);
  const rights = who.rights.split(" ");
  const isAdmin = rights.includes("admin");
  /** Names of collections, in which `*` stands for any characters. */
  const patterns = kind => isAdmin ? ["*"] : rights.filter(right => right.startsWith(`${kind}=`)).flatMap(right => right.split("=")[1].split(","));
  const canRead = collection => patterns("read").some(pattern => new RegExp(`^${pattern.replaceAll(".", "\\.").replaceAll("*", ".*")}$`).test(collection));
  return { ...who, isAdmin, canRead, seesFleet: patterns("read").includes("_fleet"), writes: patterns("write") };
}

/** Renews the cookie of a link while the console is in view. Returns when the login expires, in seconds since 1970. */
export function useRenewal() {
  const { expires, renew_after } = useContext(Session);
  const [login] = usePoll("/login", RENEWAL_CHECK_MS, async (method, path) => {
    if (!renew_after) return undefined;
    const who = await call(method, path);
    return who.renew_after && who.renew_after * 1000 <= Date.now() ? call("POST", "/login/extend", {}) : who;
  });
  return login?.expires ?? expires;
}
