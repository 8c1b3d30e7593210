// A client with only generated types, and without casts. package.test.js generates `api.mts`, and runs this.

import assert from 'node:assert/strict';
import createClient from 'openapi-fetch';
import type { paths } from './api.mjs';

const [baseUrl, token] = process.argv.slice(2);
const client = createClient<paths>({ baseUrl, headers: { authorization: `Bearer ${token}` } });
const params = { path: { collection: 'airports', id: 'EDDF' } };

const written = await client.PUT('/api/v1/documents/{collection}/{id}', { params, body: { name: 'Frankfurt', runways: 4 } });
const read = await client.GET('/api/v1/documents/{collection}/{id}', { params });
assert.equal(read.data?.document.name, 'Frankfurt');
assert.equal(read.data?.version, written.data?.version);
