// Who uses the console, and what this person can do.
import { createContext, useContext } from "./preact.js";

/** The response of `GET /login`. */
export const Session = createContext();

export function useSession() {
  const who = useContext(Session);
  const rights = who.rights.split(" ");
  const isAdmin = rights.includes("admin");
  /** Names of collections, in which `*` stands for any characters. */
  const patterns = kind => isAdmin ? ["*"] : rights.filter(right => right.startsWith(`${kind}=`)).flatMap(right => right.split("=")[1].split(","));
  const canRead = collection => patterns("read").some(pattern => new RegExp(`^${pattern.replaceAll(".", "\\.").replaceAll("*", ".*")}$`).test(collection));
  return { ...who, isAdmin, canRead, writes: patterns("write") };
}
