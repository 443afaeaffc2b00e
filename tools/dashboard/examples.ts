// The requests of docs/guides/api-examples.md and docs/reference/api.md, written with a generated client.
// They are only compiled: the check fails if the OpenAPI document rejects one, or accepts a marked mistake.
import createClient from 'openapi-fetch';
import type { components, paths } from './client.js';

const api = createClient<paths>({ baseUrl: 'https://10.0.0.1:9443' });

export async function guide() {
  const user = await api.PUT('/v1/users/{user}', {
    params: { path: { user: 'meter1' } }, body: { password_text: 'secret', roles: ['meters'] },
  });
  console.log(user.data?.index, user.data?.not_applied);
  await api.POST('/v1/user/add', { body: { name: 'meter1' } });

  const acl = await api.PUT('/v1/acls/{subject}', {
    params: { path: { subject: 'role:meters' } }, body: { rules: ['allow publish meters/%u/#'] },
  });
  console.log(acl.error?.status, acl.error?.kind, acl.error?.detail);
  await api.POST('/v1/acl/explain', { body: { user: 'meter1', action: 'publish', topic: 'meters/meter1/kwh' } });

  const clients = await api.GET('/v1/clients', { params: { query: { limit: 100, cursor: '', user: 'a', node: 'a', q: 'a' } } });
  console.log(clients.data?.items, clients.data?.next);

  await api.POST('/v1/publish', {
    params: { header: { 'Idempotency-Key': 'order-4711' } }, body: { topic: 'commands/meter1/read', text: 'now', qos: 1 },
  });

  for (const { id } of (await api.GET('/v1/api-tokens')).data?.items ?? []) {
    await api.DELETE('/v1/api-tokens/{id}', { params: { path: { id } } });
  }
}

export async function reference() {
  await api.GET('/v1/users', { params: { query: { sort: 'expires', reverse: true, state: 'expiring' } } });
  await api.GET('/v1/devices/{client}/events', { params: { path: { client: '-' }, query: { client: '/' } } });
  await api.GET('/v1/topics/series', { params: { query: { topic: 'a', field: '/celsius', since: '7d' } } });
  await api.POST('/v1/publish/receipts', { body: { position: '4711.0', clients: ['valve17'] } });
  await api.POST('/v1/setting/set', { body: { key: 'queue.max_age', value: '7d', if_value: '1d' } });
  await api.POST('/v1/token/create');
  await api.POST('/v1/connectors/{name}/trial', {
    params: { path: { name: 'erp' } }, body: { text: '', sample: { topic: 'a', properties: [['unit', 'kWh']] } },
  });
  await api.GET('/v1/watch/messages', { params: { query: { filter: '#' } }, parseAs: 'stream' });
  const event: components['schemas']['TailEvent'] = JSON.parse('{}');
  console.log(event.topic);
}

export async function laterRelease() {
  const { data } = await api.GET('/v1/session');
  console.log(data?.role === 'auditor');
}

export async function mistakes() {
  // @ts-expect-error: the body is required
  await api.POST('/v1/acl/explain');
  // @ts-expect-error: a query that needs a body has no GET
  await api.GET('/v1/acl/explain');
  // @ts-expect-error: no such action
  await api.POST('/v1/acl/explain', { body: { action: 'write', topic: 'a' } });
  // @ts-expect-error: the client is required
  await api.GET('/v1/receipts');
  // @ts-expect-error: users have no such order
  await api.GET('/v1/users', { params: { query: { sort: 'subject' } } });
}
