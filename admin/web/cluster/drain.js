// Takes a node out of service, after showing what that will do.
import { api } from '../lib/api.js';
import { dialog, toast } from '../lib/dialog.js';
import { h, mark, notice } from '../lib/dom.js';
import { warningsOf } from '../lib/errors.js';
import { field, input, valueOf } from '../lib/form.js';
import { duration, listOf } from '../lib/format.js';
import { state } from '../lib/state.js';
import { t, tn } from './zh.js';

/** @param {Schema<'DrainPlan'>} plan */
function steps({ node, leads, clients: connections, others, timeout_s: timeout }) {
  const clients = Math.max(0, connections - (state.overview?.nodes?.find(n => n.node === node)?.connectors ?? 0));
  return [
    t('{node} reports that it is not ready, so load balancers stop sending it new clients.', { node }),
    leads && t('Another voter becomes the leader.'),
    clients ? tn(clients, 'Its {n} client is disconnected within {time}.', 'Its {n} clients are disconnected within {time}.', { time: duration(timeout) })
      : t('It has no clients to disconnect.'),
    clients > 0 && others?.length && t('Clients can reconnect to {nodes}.', { nodes: listOf(others.map(o => o.node)) }),
    t('Sessions, queues and last wills are kept. The node keeps its vote and its data, and accepts no clients until you return it to service.'),
  ].filter(Boolean);
}

/** @param {string} node */
export async function drain(node) {
  const plan = await api('GET', '/v1/nodes/{node}/drain', { path: { node } });
  const title = t('Drain {node}', { node });
  const started = await dialog(title, [
    h('ol', { class: 'steps' }, steps(plan).map(step => h('li', {}, step))),
    warningsOf(plan).map(warning => notice('warning', mark('warning', warning))),
    field(t('Clients per second'), input('rate', { type: 'number', min: 1, max: 10000 }), t('Optional. A rate replaces the time above.')),
  ], {
    label: title, danger: Boolean(plan.warnings?.length),
    run: data => api('PUT', '/v1/nodes/{node}/drain', { path: { node }, body: { rate: Number(valueOf(data, 'rate')) } }),
  });
  if (started) toast(t('{node} is draining.', { node }));
}

/** @param {string} node */
export async function endDrain(node) {
  await api('DELETE', '/v1/nodes/{node}/drain', { path: { node } });
  toast(t('{node} is back in service.', { node }));
}
