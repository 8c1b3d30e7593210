// TypeScript apps of released versions compile with the types of today's package.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import ts from 'typescript';

const OPTIONS = { strict: true, skipLibCheck: true, module: ts.ModuleKind.NodeNext, types: [] };
const REMEDY = 'repair the package, not the app: a new member must be optional, or belong to a new type';

test('app of 0.5 that builds and reads each exported type compiles', () => {
  const host = ts.createCompilerHost(OPTIONS);
  // The app imports the package by its name, which leads through `exports` to the built types.
  const program = ts.createProgram([`${import.meta.dirname}/app-0.5.mts`], OPTIONS, host);
  const errors = ts.formatDiagnostics(ts.getPreEmitDiagnostics(program), host);
  assert.ok(!errors, errors + REMEDY);
});
