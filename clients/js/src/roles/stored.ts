// The roles of the logged-in user, as the copy remembers them for the time without a node.

import type { Claims } from '../login.js';

/** The values of the table `user` that decide on the roles. Read them in one transaction. */
export interface StoredUser {
  name?: string;
  offered?: string;
  roles?: string;
}

/** Returns the stored form of the roles. It includes the name, because older versions change the user without updating the roles. */
export const rolesRecord = (name: string, roles: string[] = []): string => JSON.stringify([name, roles]);

/** `claims` are those of the last accepted token. They serve a copy that has only been synced by a version that stored no roles. */
export function rolesOf({ name, offered = name, roles }: StoredUser, claims: Claims): string[] {
  // Until a node has checked a provider's token, it may belong to another person.
  if (!name || offered !== name) return [];
  const [holder, granted]: [string?, string[]?] = roles ? JSON.parse(roles) : [claims.sub, claims.roles];
  return (holder === name && granted) || [];
}
