// Renewing and revoking many certificates at once.
import { api } from '../lib/api.js';
import { button, download, h, notice } from '../lib/dom.js';
import { warningsOf } from '../lib/errors.js';
import { valueOf } from '../lib/form.js';
import { count, decode } from '../lib/format.js';
import { certificateFields, dayNs } from './parts.js';
import { pairsPerArchive, zip } from './zip.js';
import { t, tn } from './zh.js';

/** @typedef {Schema<'ListedCert'>} Cert */
/** @typedef {Schema<'IssuedCert'>} Issued */

/** @type {(name: string, data: FormData, succeeds?: string) => Promise<Issued>} */
export const issueCert = (name, data, succeeds) => api('POST', '/v1/cert/issue', {
  body: { name, succeeds, lifetime_ns: Number(valueOf(data, 'days')) * dayNs, algorithm: valueOf(data, 'algorithm') },
});

/** Says why a device could not connect with the files that the cluster would issue now. */
export async function issueWarnings() {
  const cas = await api('GET', '/v1/cert/ca');
  return [
    warningsOf(cas).map(warning => notice('warning', warning)),
    cas.needs_password && notice('notice', t('The device will need its user name and password as well.')),
  ];
}

/** @param {Cert} c */
export const isManaged = c => c.kind === 'client' && c.state !== 'revoked' && !c.presented_by;

/** @param {string} subject */
export const fileNameOf = subject => subject.replace(/^\.|^ca$|[/\\:]/gi, '_');

/**
 * Returns a ZIP archive with each certificate and its key, and the CA.
 * @param {Issued[]} all
 */
export function archiveOf(all) {
  /** @param {string | null} base64 */
  const pem = base64 => new TextDecoder().decode(decode(base64));
  const taken = new Set();
  const files = all.flatMap(issued => {
    // Different names can give the same file, and many file systems ignore letter case.
    const plain = fileNameOf(issued.subject), file = taken.has(plain.toLowerCase()) ? `${plain}-${issued.serial}` : plain;
    taken.add(file.toLowerCase());
    return [[file + '.pem', pem(issued.cert_pem)], [file + '.key', pem(issued.key_pem)]];
  });
  return zip([...files, ['ca.pem', pem(all[all.length - 1].ca_pem)]]);
}

/**
 * A name gets one new certificate, however many of its certificates are selected.
 * @param {FormData} data
 * @returns {BulkJob<Cert>}
 */
function renewal(data) {
  /** @type {Map<string, Promise<unknown>>} */
  const requests = new Map();
  /** @type {Issued[]} */
  const issued = [];
  // Until the download, this tab has the only copy of the keys.
  const running = new AbortController();
  addEventListener('beforeunload', event => event.preventDefault(), { signal: running.signal });
  return {
    each({ subject, serial }) {
      const request = requests.get(subject) ?? issueCert(subject, data, serial).then(cert => issued.push(cert));
      requests.set(subject, request);
      return request;
    },
    finish() {
      running.abort();
      if (!issued.length) return null;
      const archive = archiveOf(issued), save = () => download('certificates.zip', archive, 'application/zip');
      save();
      return [
        h('p', {}, tn(issued.length, 'certificates.zip has {n} new certificate with its key.', 'certificates.zip has {n} new certificates with their keys.')),
        notice('warning', t('The cluster does not keep the keys. Check that the file was saved before you close this dialog.')),
        h('p', {}, button(t('Download again'), save)),
      ];
    },
  };
}

/** @type {BulkOptions<Cert>} */
export const certificateBulk = {
  key: c => c.serial, name: c => c.subject, all: true,
  selectable: isManaged,
  actions: [
    {
      label: t('Renew'), confirm: t('Issue and download'), prepare: renewal,
      title: n => tn(n, 'Renew {n} certificate', 'Renew {n} certificates'),
      done: n => tn(n, '{n} certificate was renewed.', '{n} certificates were renewed.'),
      async content(certs) {
        if (certs.length > pairsPerArchive) throw new Error(t('Select at most {n} certificates at a time.', { n: count(pairsPerArchive) }));
        const renewed = certs.filter(c => c.renewed).length;
        return [
          renewed > 0 && notice('warning', tn(renewed, '{n} of them has already been renewed, and gets another successor.', '{n} of them have already been renewed, and get another successor.')),
          await issueWarnings(),
          certificateFields(),
          h('p', { class: 'hint' }, t('The new certificates and their keys are downloaded once, in one ZIP archive. Earlier certificates stay valid.')),
        ];
      },
    },
    {
      label: t('Revoke'), danger: true,
      title: n => tn(n, 'Revoke {n} certificate', 'Revoke {n} certificates'),
      content: () => t('Clients that use them lose access immediately on every node. This cannot be undone.'),
      prepare: () => ({ each: c => api('POST', '/v1/cert/revoke', { body: { name: c.serial } }) }),
      done: n => tn(n, '{n} certificate was revoked.', '{n} certificates were revoked.'),
    },
  ],
};
