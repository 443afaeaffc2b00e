/**
 * The descriptions of the cluster's settings in Chinese, by key. The English ones come from the server.
 * @type {Record<string, string | undefined>}
 */
export const settingsInChinese = {
  'alarms.offline_after': 'alarms.offline_roles 中的设备离线多久后触发告警，例如 90s 或 2d。',
  'alarms.offline_by_user': '受监视的角色中，因客户端 ID 会变化而按用户计为一台设备的角色，以逗号分隔；none 表示没有。',
  'alarms.offline_roles': '设备持续离线时需要告警的角色，以逗号分隔；none 表示不告警。',
  'alarms.offline_thresholds': '其他需要离线告警的角色及各自的离线时长，例如 valve=5m,meter=26h；none 表示没有。',
  'audit.max_age': '除最新的 10,000 条之外，审计日志中的更改和登录记录保留多久：至少 180d；0 表示只保留最新的记录。',
  'auth.scram': '是否允许客户端使用 SCRAM-SHA-256 登录：on 或 off。开启后每个密码会额外保存一份哈希，数据一旦泄露，它比 argon2id 更容易被破解。',
  'backup.ca_key': '定时备份是否包含 CA 私钥：on 或 off。缺少私钥时，恢复后设备将无法连接，连接器的密钥也会丢失；init 和 restore 会开启此项。',
  'backup.history': '备份是否包含历史分段：on 或 off。缺少分段时，恢复后只剩下最新的历史消息；init 和 restore 会开启此项。',
  'clock.after_outage': '所有节点都停机的时间是否计入过期时间：hold（不计入）或 follow（计入）。',
  'cluster.voters': '投票节点的最大数量：3 或 5；其余节点不参与投票。',
  'delayed.max_bytes': '等待中的延迟消息的最大字节数；超出后新的延迟消息会被拒绝。',
  'delayed.max_late': '延迟消息逾期多久之内仍会发布（例如停机之后）；0 表示不限。',
  'delayed.max_messages': '等待中的延迟消息的最大条数；超出后新的延迟消息会被拒绝。',
  'devices.max': '设备记录的最大数量；只连接过一次的设备最先被删除。',
  'devices.max_age': '设备事件的保留时长，例如 90d；也适用于只连接过一次且没有持久会话的客户端记录。0 表示永久保留。',
  'devices.max_bytes': '每个节点上设备事件占用的最大字节数；最早的事件最先被删除。',
  'presence': '是否将客户端上下线事件发布到 $presence/CLIENT：off、on 或 retained。',
  'login.password_max_age': '具有 api-* 角色的用户，其密码使用多久后必须修改才能登录仪表盘，例如 90d；0 表示永不过期。',
  'login.password_min_length': '具有 api-* 角色的用户，其密码的最少字符数；不适用于设备。',
  'queue.max_age': '排队消息的保留时长，例如 7d；0 表示永久保留。',
  'queue.max_bytes': '单个会话排队消息的最大字节数；最早的消息最先被丢弃。',
  'queue.max_messages': '单个会话排队消息的最大条数；最早的消息最先被丢弃。',
  'queue.qos0': '是否为离线客户端缓存 QoS 0 消息：on 或 off。开启后这些消息会写入 Raft 日志。',
  'queue.total_bytes': '每个节点为所有会话保存的最大字节数；积压最多的队列最先被裁剪。存储卷较小时默认值更低，为 storage.low 以上空间的三分之一。',
  'queue.total_messages': '每个节点为所有会话保存的最大消息条数；积压最多的队列最先被裁剪。',
  'retained.max_bytes': '每个节点磁盘上保留消息的最大字节数；超出后，新主题的消息不再保留。',
  'sparkplug.aware': '是否将 Sparkplug 的 birth 消息保留在 $sparkplug/certificates/ 下：on 或 off。关闭后这些保留消息将被删除。',
  'subscriptions.overlap': '带标识符的订阅相互重叠时客户端收到几份消息：separate（每个标识符一份，Node-RED 需要此值）或 single（一份，带有全部标识符）。新集群默认为 separate。',
};
