// TypeScript apps of released versions compile with the types of today's package.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import ts from 'typescript';

const OPTIONS = { strict: true, skipLibCheck: true, module: ts.ModuleKind.NodeNext, types: [] };
const REMEDY = 'repair the package, not the app: a new member must be optional, or belong to a new type';
const APPS = ['app-0.7.mts'];

test('apps of released versions that build and read each exported type compile', () => {
  const host = ts.createCompilerHost(OPTIONS);
  // The apps import the package by its name, which leads through `exports` to the built types.
  const program = ts.createProgram(APPS.map((app) => `${import.meta.dirname}/${app}`), OPTIONS, host);
  const errors = ts.formatDiagnostics(ts.getPreEmitDiagnostics(program), host);
  assert.ok(!errors, errors + REMEDY);
});
