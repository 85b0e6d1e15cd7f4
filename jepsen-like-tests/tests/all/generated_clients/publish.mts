// Publishes a fleet's next version with a generated client, and waits until the nodes serve it.
import createClient from 'openapi-fetch';
import type { paths } from './schema.mjs';

declare const process: { env: Record<string, string> };

const client = createClient<paths>({
  baseUrl: process.env.KRAKEND_CM_SERVER,
  headers: { Authorization: `Bearer ${process.env.KRAKEND_CM_TOKEN}` },
});
const path = { fleet: 'default' };

const versions = await client.GET('/v1/fleets/{fleet}/versions', { params: { path } });
const backend = { url_pattern: '/stock', host: ['http://127.0.0.1:19'] };
const published = await client.POST('/v1/fleets/{fleet}/versions', {
  params: { path, header: { 'If-Match': versions.response.headers.get('etag') ?? '' } },
  body: { version: 3, endpoints: [{ endpoint: '/stock', backend: [backend] }] },
});
if (published.error) throw new Error(published.error.detail);

const query = { version: published.data.number, wait: '1m' };
const rollout = await client.GET('/v1/fleets/{fleet}/rollout', { params: { path, query } });
if (rollout.data?.outcome !== 'served') throw new Error(JSON.stringify(rollout));
console.log(`v${rollout.data.version} is on ${rollout.data.progress.applied} node`);
