// Links from an alarm to the page on which its cause can be examined and fixed.
import { externalLink, link } from '../lib/dom.js';
import { language } from '../lib/i18n.js';
import { href } from '../lib/router.js';
import { t } from './zh.js';

/** @param {Schema<'Alarm'>} alarm */
export function relatedPage({ kind, about, node, reason, after_ns }) {
  if (kind === 'devices_offline') {
    // Without the threshold, the list would also offer healthy sleeping devices for a bulk action.
    const threshold = after_ns ? Math.floor(after_ns / 1e9) + 's' : undefined;
    return link(href('devices', { state: 'offline', role: about, offline_for: threshold }), t('Show the offline devices'));
  }
  if (kind === 'topics_silent') return link(href('alarms/silent', { history: about }), t('Show the silent topics'));
  if (reason) return link(href('problems', { reason }), t('Show the affected clients and the remedy'));
  if (kind === 'client_certificates') return link(href('admin/certificates', { due: '14' }), t('Show the certificates'));
  if (kind === 'ca_certificate') return link(href('admin/certificates'), t('Show the certificates'));
  if (kind.startsWith('listener_') || kind === 'certificate_rejected') return link(href('cluster/listeners'), t('Show the listeners'));
  if (kind.startsWith('connector_')) return link(href('admin/connector', { name: about }), t('Show the connector'));
  if (kind === 'share_refused') return link(href('pool', { name: about }), t('Show the worker pool'));
  if (kind.startsWith('backup_')) return link(href('admin/backups'), t('Show the backups'));
  if (kind === 'alarm_webhook_failed') return link(href('alarms/notifications'), t('Show the notifications'));
  if (kind === 'history_no_space' || kind.startsWith('history_') && !node) return link(href('admin/histories', { q: about }), t('Show the histories'));
  if (kind === 'tenant_quota' || kind === 'tenant_flood') return link(href('admin/tenants', { q: about?.split('/')[0] }), t('Show the tenant'));
  if (kind === 'audit_short') return link(href('admin/audit'), t('Show the audit log'));
  if (kind === 'source_down') return link(href('problems'), t('Show the refused clients'));
  return link(href('cluster'), t('Show the nodes'));
}

/**
 * The link to the alarm's section of the runbook. An older node sends none.
 * @param {Schema<'Alarm'>} alarm
 */
export function runbookLink({ kind, runbook_url, runbook_url_zh }) {
  const url = language === 'zh' ? runbook_url_zh : runbook_url;
  return url && externalLink(url, t('Runbook: {kind}', { kind }));
}
