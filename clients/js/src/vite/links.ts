// The login links that the plugin prints.

import { createHash } from 'node:crypto';
import type { ResolvedServerUrls } from 'vite';
import type { Report } from './dev-node.js';

/** Leaves room for two suffixes within the 63 characters of a DNS label. */
const LABEL_LENGTH_MAX = 40;

/** Returns a DNS label that depends only on this name, and that differs from the label of any other name. */
function labelOf(name: string): string {
  const words = name.normalize('NFKD').replace(/\p{M}/gu, '').toLowerCase().slice(0, LABEL_LENGTH_MAX).match(/[a-z0-9]+/g) ?? ['user'];
  const label = words.join('-');
  // A name that looks as if it had a hash could be the label of another name.
  if (label === name && !/-[0-9a-f]{8}$/.test(name)) return label;
  return `${label}-${createHash('sha256').update(name).digest('hex').slice(0, 8)}`;
}

/** Returns the lines to print. Each user has an origin of their own, because a browser keeps one copy and one login per origin. */
export function linkLines(report: Report, urls: ResolvedServerUrls, isPreview: boolean): string[] {
  // A production build always gives its copy the same name, so only a new origin makes it start empty after `--fresh`.
  const suffix = isPreview ? `-${report.id.slice(0, 6)}` : '';
  const linksTo = (address: string, isLocal: boolean): string[] =>
    report.users.map(({ name, roles, token }) => {
      const url = new URL(address);
      if (isLocal) url.hostname = `${labelOf(name)}${suffix}.localhost`;
      url.hash = `token=${token}`;
      return `  ➜  ${name}${roles.length > 0 ? ` (${roles.join(', ')})` : ''}: ${url}`;
    });

  const local = urls.local[0];
  // Vite lists the names in a certificate as local, even if it doesn't listen on loopback.
  const isOnLoopback = local !== undefined && ['localhost', '127.0.0.1', '[::1]'].includes(new URL(local).hostname);
  const remote = urls.network[0] ?? (isOnLoopback ? undefined : local);
  const lines = [''];
  if (report.users.length === 0) {
    lines.push('  To get login links for the app, add users to test-users.yaml.');
  } else {
    if (isOnLoopback) lines.push('  Open the app as a test user:', ...linksTo(local, true));
    if (remote) lines.push('  On a phone or another computer, one user per browser:', ...linksTo(remote, false));
  }
  return [...lines, '', '  Open the console as an admin:', `  ➜  ${report.console}`, ''];
}
