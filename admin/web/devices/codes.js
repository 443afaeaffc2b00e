// The API's codes in words. A code from a newer node is shown as it is.
import { t } from './zh.js';

/** @typedef {Record<string, string>} Words */

/** @type {Words} */
export const disconnectReasons = {
  disconnect: t('Normal disconnect'),
  disconnect_with_will: t('Disconnect with last will'),
  keep_alive_timeout: t('Keep-alive timeout'),
  connection_closed: t('Closed without DISCONNECT'),
  connection_reset: t('Connection reset'),
  network_error: t('Network error'),
  protocol_error: t('Protocol error'),
  limit_exceeded: t('Limit exceeded'),
  stalled: t('Stopped reading'),
  taken_over: t('Taken over by a newer connection'),
  kicked: t('Disconnected by an operator'),
  session_ended: t('Session ended by an operator'),
  access_revoked: t('Access revoked'),
  access_expired: t('Access expired'),
  banned: t('Banned'),
  drained: t('Node or listener drained'),
  rebalanced: t('Moved to balance the nodes'),
  node_stopped: t('Node stopped'),
  node_unavailable: t('Node lost contact with the cluster'),
  node_died: t('Node failed'),
  cluster_restored: t('Cluster restored from a backup'),
  server_error: t('Server error'),
  unknown: t('Unknown reason'),
};

/** @param {string} code */
export const disconnectReason = code => disconnectReasons[code] ?? code;

/** @type {Words} */
export const eventKinds = {
  connected: t('Connected'),
  disconnected: t('Disconnected'),
  subscribed: t('Subscribed'),
  unsubscribed: t('Unsubscribed'),
  trimmed: t('Messages dropped'),
  purged: t('Queue purged'),
  session_ended: t('Session ended'),
  existing: t('Recording began'),
};

/** @type {Words} */
export const sessionEnds = {
  expired: t('The session expired.'),
  clean_start: t('The client asked for a new session.'),
  operator: t('An operator ended the session.'),
  disconnect: t('The session ended with its connection.'),
  unknown: t('The cause is unknown.'),
};

/** @type {Words} */
export const receiptAnswers = {
  yes: t('Received'),
  no: t('Not received'),
  queued: t('Waiting'),
  sent: t('Sent, unconfirmed'),
  unknown: t('Unknown'),
};

/** @type {Words} */
export const receiptReasons = {
  acknowledged: t('Acknowledged by the client'),
  unconfirmed: t('Written to the connection, but not acknowledged'),
  incomplete: t('The client sent PUBREC but no successful PUBCOMP, so its application may not have the message'),
  qos0: t('Published at QoS 0, so no acknowledgement is possible'),
  subscribed_qos0: t('Subscribed at QoS 0, so no acknowledgement is possible'),
  delivering: t('The client is connected but has not acknowledged it yet'),
  awaits_client: t('Queued until the client connects'),
  awaits_members: t('Queued until a member of the shared subscription can take it'),
  refused: t('Refused by the client'),
  expired: t('Expired before it was sent'),
  denied: t('Denied by an ACL rule'),
  too_large: t('Larger than the maximum packet size of the client'),
  queue_full: t('Dropped because the client read too slowly'),
  queue_limit: t('Dropped by a queue limit'),
  purged: t('Purged by an operator'),
  unsubscribed: t('The client unsubscribed before it was sent'),
  session_ended: t('The session ended before it was sent'),
  disconnected: t('The connection ended before it was sent'),
  not_subscribed: t('The client was not subscribed'),
  offline: t('The client was offline, and the message was not queued'),
  other_member: t('Given to another member of the shared subscription'),
  own_message: t('The client published it, and subscribed with No Local'),
  offline_or_not_subscribed: t('The client was offline or not subscribed; its timeline no longer shows which'),
  connection_lost: t('It may have been in flight when the node failed or stopped responding'),
  report_overflow: t('The node had more outcomes than it could report'),
  receipts_off: t('Receipts for this topic have not been on continuously since it was published'),
  subscriptions_unknown: t('The subscriptions at that time are not recorded'),
  restored: t('It may have been delivered before the cluster was restored or recovered'),
  records_missing: t('Some receipt records have been lost or trimmed'),
  records_unavailable: t('Some receipt records are not on this node yet'),
  search_limit: t('The client has too many later records to search'),
  other_route: t('The client is a bridge whose cluster receives this message by another route'),
};

/** @type {Words} */
export const traceSteps = {
  accepted: t('Accepted'),
  committed: t('Stored'),
  forwarded: t('Forwarded'),
  arrived: t('Arrived from another node'),
  queued: t('Queued in memory'),
  waits: t('Queued in the session'),
  delivered: t('Delivered'),
  acknowledged: t('Acknowledged'),
  dropped: t('Dropped'),
  refused: t('Refused'),
  admitted: t('Logged in'),
  published: t('Published'),
};

/** @type {Words} */
export const problemKinds = {
  login: t('Login refused'),
  tls: t('TLS handshake'),
  websocket: t('WebSocket handshake'),
  twins: t('Duplicate client ID'),
  packet: t('Packet too large'),
  queue: t('Messages lost'),
  right: t('Permission denied'),
  room: t('Limit reached'),
  ban: t('Banned'),
  protocol: t('Protocol or network'),
  node: t('Node not ready'),
};
