// What to do about each problem, and where. The API's own remedies are English, and written for the command line.

/**
 * @typedef {object} Remedy
 * @property {import('./problemlinks.js').Destination[]} pages where the problem is fixed or examined
 * @property {string} cause in Chinese
 * @property {string} [en] replaces a remedy of the API that names a command
 * @property {string} zh the remedy in Chinese
 */

/**
 * By the reason's code.
 * @type {Record<string, Remedy | undefined>}
 */
export const remedies = {
  wrong_password: {
    pages: ['user'], cause: '密码错误',
    en: 'correct the password on the device, or give the user a new one',
    zh: '更正设备上的密码，或为该用户设置新密码',
  },
  too_large: { pages: ['device'], cause: '消息超过订阅者的最大报文长度，已被丢弃', zh: '调高客户端的 Maximum Packet Size，或发布更小的消息' },
  not_acknowledging: { pages: ['queue'], cause: '已连接，但不确认消息', zh: '查看客户端的日志并重启它；它的消息仍在队列中' },
  left_unfinished: {
    pages: ['queue'], cause: '总是在确认消息之前断开连接',
    en: 'read the client’s log; the first message in its queue is the one on which it fails',
    zh: '查看客户端的日志；其队列中的第一条消息就是导致失败的消息',
  },
  qos2_repeated: {
    pages: ['device'], cause: '没有 DUP 标志的 QoS 2 消息与一条未完成的消息相同，已被忽略',
    zh: '如果客户端重发时不带 DUP，则没有消息丢失；如果它重启后会忘记报文标识符，请让它使用清除会话，或在每条消息中加入 ID',
  },
  panic: { pages: ['nodes'], cause: '程序缺陷导致连接中断', zh: '请报告服务器日志中的堆栈信息' },
  mesh_refused: { pages: ['nodes'], cause: '不是集群成员的主机连接了集群端口', zh: '停止已移除的节点，或对其他主机关闭该端口' },
  source_answer: { pages: ['user'], cause: '无法应用认证后端的应答', zh: '修改该服务，使其不再发送详情中指出的内容' },
  recheck_failed: {
    pages: ['user'],
    cause: '认证后端无法确认登录，因此使用了缓存的应答',
    en: 'fix the fault that the detail names; to end a user’s access meanwhile, disable the user',
    zh: '排除详情中指出的故障；如需在此期间终止某个用户的访问，请禁用该用户',
  },
  answers_deleted: {
    pages: ['user'],
    cause: 'HTTP 后端最旧的缓存应答已被删除，相应的客户端在后端故障期间无法登录',
    zh: '为该用户的客户端设置固定的 ID 和用户名，或设置 auth.sources.http.per_connection，或提高 limits.memory',
  },
  source_refuses: { pages: ['user'], cause: '认证后端拒绝了密码或账号', zh: '查看详情，然后更正设备上的密码或后端中的账号' },
  lockout_protection: {
    pages: ['logins'], cause: '为防止目录账号被锁定，未尝试该密码',
    en: 'find the device that sends wrong passwords for this user; the limit ends by itself after a while',
    zh: '找出为该用户发送错误密码的设备；一段时间后限制会自动解除',
  },
  user_expired: {
    pages: ['user'], cause: '用户已过期',
    en: 'if the user should still have access, give it a later expiry date',
    zh: '如果该用户仍应有权访问，请延后其过期时间',
  },
  unknown_user: {
    pages: ['users'], cause: '用户不存在',
    en: 'correct the user name on the device, or add the user',
    zh: '更正设备上的用户名，或添加该用户',
  },
  username_mismatch: { pages: ['certificates', 'listeners'], cause: '用户名与证书不符', zh: '更正设备上的用户名，或在监听器上设置 ignore_username' },
  no_credentials: { pages: ['users', 'listeners'], cause: '未提供用户名和密码', zh: '在设备上配置凭据，或在监听器上设置 allow_anonymous' },
  no_password: { pages: ['user'], cause: '未提供密码', zh: '在设备上配置该用户的密码' },
  proof: { pages: ['user'], cause: '凭据无效', zh: '检查详情和设备的配置' },
  credentials: { pages: ['user'], cause: '凭据无效', zh: '检查详情和设备的配置' },
  authentication: { pages: ['user'], cause: '凭据无效', zh: '检查详情和设备的配置' },
  enrolment: {
    pages: ['certificates'], cause: '证书注册失败',
    en: 'check the detail, and that the enrolment code of the device has not expired or been used up',
    zh: '查看详情，并确认设备的注册码没有过期或用完',
  },
  unchecked: { pages: ['alarms'], cause: '无法验证凭据', zh: '恢复对详情中所述认证后端或 JWT 签发方密钥的访问' },
  disabled: {
    pages: ['user'], cause: '用户已禁用',
    en: 'if the user should have access again, enable it',
    zh: '如果该用户应恢复访问，请启用它',
  },
  throttled: {
    pages: ['logins', 'bans'], cause: '登录失败次数过多',
    en: 'find the origin of the wrong passwords among the refused logins, and fix or ban it; other devices can connect when they retry',
    zh: '在被拒绝的登录中找出错误密码的来源，修正或封禁它；其他设备重试后即可连接',
  },
  busy: { pages: ['nodes'], cause: '并发登录过多', zh: '客户端会被逐步接入；节点的 CPU 核数越多，验证登录越快' },
  foreign_session: {
    pages: ['device'], cause: '该客户端 ID 属于另一个用户',
    en: 'give each device a unique client ID, or end the old session on the page of the device',
    zh: '为每台设备分配唯一的客户端 ID，或在设备页面上结束旧会话',
  },
  tenant: { pages: ['user'], cause: '租户不匹配', zh: '请确保用户、其 JWT 或认证后端、证书和监听器指向同一个已存在的租户' },
  tenant_suspended: { pages: ['tenants'], cause: '租户已暂停', en: 'resume it on the Tenants page', zh: '请在租户页面上恢复该租户' },
  tenant_flood: { pages: ['tenants'], cause: '因所属租户正在占满共用的队列或消息历史而被限速', zh: '找出发布量远超平时的客户端；园区的告警会指出是哪个队列或消息历史' },
  tenant_quota: { pages: ['tenants'], cause: '租户的配额已用尽', en: 'raise the quota on the Tenants page', zh: '请在租户页面上提高配额' },
  banned: {
    pages: ['bans'], cause: '已被封禁',
    en: 'if the client should have access again, lift the ban on its client ID, user or address',
    zh: '如果该客户端应恢复访问，请解除对其客户端 ID、用户或地址的封禁',
  },
  listener_banned: {
    pages: ['bans'], cause: '已被封禁',
    en: 'if the client should have access again, lift the ban on its client ID, user or address',
    zh: '如果该客户端应恢复访问，请解除对其客户端 ID、用户或地址的封禁',
  },
  scanner: {
    pages: ['address', 'bans'], cause: '已被自动封禁，节点繁忙时会被限速',
    en: 'fix the devices at that address, or ban the address',
    zh: '修正该地址上的设备，或封禁该地址',
  },
  flapping: {
    pages: ['bans', 'timeline'], cause: '因连接过于频繁被自动封禁',
    en: 'fix the device or raise abuse.flap_limit in the configuration file, and lift the ban',
    zh: '修正设备或在配置文件中提高 abuse.flap_limit，然后解除封禁',
  },
  listener_tls: {
    pages: ['listeners'], cause: 'TLS 握手失败',
    en: 'compare the TLS settings of the device with the listener and its certificate',
    zh: '对照监听器及其证书，检查设备的 TLS 设置',
  },
  hung_up: {
    pages: ['listeners'], cause: '未表明身份就关闭了连接',
    en: 'the client may not trust the certificate of the listener; a health check of a load balancer should use /readyz instead',
    zh: '客户端可能不信任监听器的证书；负载均衡器的健康检查应改用 /readyz',
  },
  path: { pages: ['listeners'], cause: 'WebSocket 路径错误', zh: '更正客户端使用的 URL，或监听器的 path' },
  origin: {
    pages: ['listeners'], cause: 'WebSocket 来源不被允许',
    zh: '如果该页面是你的，把它的来源加入监听器的 allowed_origins，或让同时提供该页面的代理保留 Host（nginx：proxy_set_header Host $http_host）',
  },
  subprotocol: { pages: ['listeners'], cause: 'WebSocket 子协议错误', zh: '在客户端中把子协议设为 mqtt' },
  listener_websocket: { pages: ['listeners'], cause: '不是 WebSocket 请求', zh: '使用支持 MQTT over WebSocket 的客户端，或连接其他端口' },
  listener_proxy: {
    pages: ['listeners'], cause: '负载均衡器未发送 PROXY 头',
    zh: '配置负载均衡器发送该头，健康检查也要发送（HAProxy：send-proxy-v2、check-send-proxy），或对 WebSocket 发送 X-Forwarded-For（nginx：proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for），或把它从监听器的 proxy_from 中移除',
  },
  client_id_taken_over: { pages: ['timeline'], cause: '两台设备使用同一个客户端 ID', zh: '为每台设备分配唯一的客户端 ID' },
  packet_size: { pages: ['user'], cause: '报文超过大小限制', zh: '发送更小的报文，或提高 limits.max_packet_size 或用户的限额' },
  listener_too_much: { pages: ['address'], cause: 'CONNECT 报文过大', zh: '检查客户端在认证之前发送的内容' },
  publish_denied: {
    pages: ['checkPublish', 'rules'], cause: '无权发布',
    en: 'if this should be allowed, add an ACL rule; the access check shows which rule decides now',
    zh: '如果应当允许，请添加 ACL 规则；权限检查可显示目前起决定作用的规则',
  },
  subscribe_denied: {
    pages: ['checkSubscribe', 'rules'], cause: '无权订阅',
    en: 'if this should be allowed, add an ACL rule; the access check shows which rule decides now',
    zh: '如果应当允许，请添加 ACL 规则；权限检查可显示目前起决定作用的规则',
  },
  join_denied: {
    pages: ['checkJoin', 'rules'], cause: '无权加入共享订阅的组',
    en: 'if this should be allowed, add an ACL rule that allows joining the group',
    zh: '如果应当允许，请添加允许加入该组的 ACL 规则',
  },
  will: {
    pages: ['checkPublish', 'rules'], cause: '无权发布遗嘱消息',
    en: 'allow the topic of the last will in the ACL rules, or correct it on the device',
    zh: '在 ACL 规则中允许遗嘱主题，或在设备上更正它',
  },
  closed_topic: { pages: ['device'], cause: '系统保留的主题', zh: '改用其他主题：$SYS、$presence 等前缀仅供服务器使用' },
  history_filter: {
    pages: ['histories'], cause: '$history 过滤器无效',
    zh: '在客户端更正过滤器：格式为 $history/FROM/+/FILTER，例如 $history/2h/+/plant/#',
  },
  history_not_recorded: {
    pages: ['histories'], cause: '$history 过滤器中的主题未记入消息历史',
    en: 'correct the filter, or record its topics in a history',
    zh: '更正过滤器，或用消息历史保存这些主题',
  },
  delayed_invalid: { pages: ['device'], cause: '延迟消息的延迟时间无效或缺少主题', zh: '发布到 $delayed/秒数/主题，秒数为 1 到 4294967' },
  delayed_limit: { pages: ['delayedLimits'], cause: '延迟消息已达到上限', zh: '调高 delayed.max_messages 或 delayed.max_bytes，或取消部分延迟消息' },
  delayed_late: { pages: ['delayedLimits'], cause: '延迟消息的逾期时间超过了 delayed.max_late', zh: '如仍需要，请重新发布；调高 delayed.max_late 可容忍更长的停机' },
  delayed_overdue: {
    pages: ['delayedLimits'], cause: '逾期的延迟消息已被搁置',
    en: 'publish or cancel it with the command line or the API',
    zh: '请通过命令行或 API 发布或取消它',
  },
  queue_denied: { pages: ['device'], cause: '客户端已无权读取，排队的消息已被删除', en: 'if that was not intended, correct the ACL rules and publish the messages again', zh: '如非有意，请更正 ACL 规则并重新发布这些消息' },
  queue_unreadable: {
    pages: ['device'], cause: '客户端订阅的范围超出其读取权限，排队的消息已被删除',
    en: 'if it needs the deleted messages, correct its permissions and publish them again; otherwise narrow its subscription, which ends this report',
    zh: '如果它需要被删除的消息，请更正其权限并重新发布；否则请缩小其订阅范围，此后不再报告',
  },
  delayed_denied: { pages: ['device'], cause: '延迟消息到期前，其发布者已失去权限', zh: '如非有意，请恢复其权限并重新发布该消息' },
  history_unreadable: {
    pages: ['histories', 'nodes'], cause: '找不到 $history 订阅的起点',
    en: 'check the detail and the state of the nodes, and have the client subscribe again',
    zh: '查看详情和各节点的状态，然后让客户端重新订阅',
  },
  history_subscriptions: { pages: ['subscriptions'], cause: '已达到每个会话 100 个 $history 订阅的上限', zh: '取消客户端不再需要的订阅，或使用通配符' },
  topic_levels: { pages: ['user'], cause: '主题层级过多', zh: '使用更短的主题，或提高 limits.topic_levels' },
  queue_full: {
    pages: ['queue', 'queueLimits'], cause: '队列已满，最早的消息被丢弃；在线的客户端仍可能收到其中一部分',
    en: 'find out why the client is offline or slow; if it is expected to be offline this long, enlarge the volumes, or raise queue.max_messages or queue.max_bytes if they are set',
    zh: '查明客户端离线或缓慢的原因；如果离线这么久属于正常情况，请扩大存储卷，或提高已设置的 queue.max_messages 或 queue.max_bytes',
  },
  share_ended: { pages: ['pools'], cause: '共享订阅组的消息随订阅或会话一起被删除', zh: '为成员使用持久会话，或以 QoS 1 订阅；已开始投递的 QoS 2 消息不能转给其他成员' },
  share_abandoned: {
    pages: ['pools'], cause: '共享订阅组的最后一个成员已离开，其积压已被搁置',
    en: 'start the workers and retry the messages on the page of the pool, or discard them', zh: '启动成员后在工作池页面重试这些消息，或将其丢弃',
  },
  share_unreadable: {
    pages: ['pools'], cause: '共享订阅组中没有成员可以读取或接收的消息已被搁置',
    en: "the page of the pool says why; correct the ACL rules or the workers' Maximum Packet Size, and then retry it",
    zh: '工作池页面给出了原因；修正 ACL 规则或成员的 Maximum Packet Size，然后重试',
  },
  share_discarded: {
    pages: ['pools'], cause: '共享订阅组的消息被丢弃：成员拒收了消息，或在 QoS 2 投递过程中失去了权限', zh: '查看该成员的日志；MQTT 不允许把这样的消息转给其他成员',
  },
  share_failed: {
    pages: ['pools'], cause: '成员在处理消息时断开连接，该消息稍后会重试',
    en: "read the workers' logs; the page of the pool lists the messages", zh: '查看成员的日志；工作池页面列出了这些消息',
  },
  share_refused: {
    pages: ['pools'], cause: '成员反复处理失败的消息已被搁置',
    en: 'inspect it on the page of the pool, and then retry or discard it', zh: '在工作池页面查看该消息，然后重试或丢弃',
  },
  ack_skipped: { pages: ['pools'], cause: '成员未确认部分消息，这些消息要等到它重新连接', zh: '查看该成员的日志，排除原因后重启它；如果任务只是耗时较长，则无需处理' },
  window_stuck: { pages: ['pools'], cause: '成员的窗口被未确认的消息占满，已断开其连接', zh: '查看该成员的日志；如果它的任务确实需要这么久，请把它的 Receive Maximum 设为 10 以下' },
  topic_alias: { pages: ['device'], cause: '主题别名无效', zh: '在每个节点上把 limits.topic_alias_maximum 设为 0，然后重启客户端；Paho Java 会重复使用上一次连接的别名' },
  share_full: {
    pages: ['pools', 'queueLimits'], cause: '共享订阅组的积压已满，最早的消息被丢弃',
    en: 'find the slow or offline members of the pool, and add workers; or raise queue.max_messages or queue.max_bytes',
    zh: '找出组内缓慢或离线的成员，并增加成员；或提高 queue.max_messages 或 queue.max_bytes',
  },
  queues_full: {
    pages: ['queues', 'totalLimits'], cause: '已达到集群的队列总上限，最早的消息被丢弃；在线的客户端仍可能收到其中一部分',
    en: 'end the sessions that are no longer used, enlarge the volumes, or raise queue.total_messages and queue.total_bytes if they are set',
    zh: '结束不再使用的会话、扩大存储卷，或提高已设置的 queue.total_messages 和 queue.total_bytes',
  },
  tenant_full: {
    pages: ['queue', 'tenants'], cause: '已达到租户的队列配额，最早的消息被丢弃；在线的客户端仍可能收到其中一部分',
    en: 'find out why the client is offline or slow, end the sessions that are no longer used, or raise the quota on the Tenants page',
    zh: '查明客户端离线或缓慢的原因、结束不再使用的会话，或在租户页面上提高配额',
  },
  queue_aged: {
    pages: ['queues'], cause: '排队消息超过 queue.max_age 或已过期，已被丢弃',
    en: 'if subscribers need older messages, raise queue.max_age',
    zh: '如果订阅者需要更早的消息，请调高 queue.max_age',
  },
  queue_abandoned: {
    pages: ['queues'], cause: '队列空间不足，已删除用户的排队消息被丢弃',
    en: 'end the session',
    zh: '请结束该会话',
  },
  queue_refusing: {
    pages: ['alarms', 'pools', 'totalLimits'], cause: '连接器或共享订阅组的队列已满，消息发布被拒绝',
    zh: '修复连接器的目标或启动组内成员，并重试或清除被拒绝的消息；或提高 queue.total_bytes 或租户的配额。发布会自动恢复',
  },
  buffer_full: {
    pages: ['device'], cause: '消费过慢，消息被丢弃',
    zh: '查明客户端缓慢的原因，或让它使用持久会话；limits.memory 和 limits.client_buffer 限制为它缓冲的消息',
  },
  forward_broken: { pages: ['nodes'], cause: '与其他节点的链路中断时，QoS 0 消息被丢弃', zh: '修复节点之间的网络，或改用 QoS 1 发布' },
  forward_full: { pages: ['nodes'], cause: 'QoS 0 消息在转发到其他节点时被丢弃', zh: '检查各节点的负载和节点之间的网络，或改用 QoS 1 发布' },
  overtaken: { pages: ['nodes'], cause: 'QoS 0 消息因乱序到达被丢弃', zh: '查明该节点暂停或落后的原因，或改用 QoS 1 发布' },
  single_copy: {
    pages: ['overlap'], cause: '多个订阅标识符合用一份消息，Node-RED 会丢弃这样的消息',
    en: 'if the client misses messages, set subscriptions.overlap to separate',
    zh: '如果客户端收不到消息，请把 subscriptions.overlap 设为 separate',
  },
  emqx_off: {
    pages: ['device'], cause: '使用了 EMQX 的 $queue/ 或客户端事件，但 compatibility.emqx 未开启',
    en: 'turn on the setting compatibility.emqx, and restart the client so that it subscribes again',
    zh: '开启设置 compatibility.emqx，然后重启客户端，使其重新订阅',
  },
  emqx_topic: {
    pages: ['device'], cause: '订阅了永远不会发布的 EMQX 系统主题',
    zh: '只有 $SYS/brokers/+/clients/+/connected 和 disconnected：节点名请写 +，统计数据请使用 /metrics',
  },
  backlog_full: { pages: ['device'], cause: '积压已满，该客户端因占用最多被断开', zh: '查明客户端缓慢的原因，或提高 limits.memory（其中八分之一用于缓冲消息）' },
  stalled: {
    pages: ['timeline'], cause: '停止读取，已被断开',
    zh: '查明客户端停止读取的原因；休眠设备的心跳间隔必须长于休眠时间，没有心跳的客户端适用 limits.stall_timeout',
  },
  memory: { pages: ['nodes'], cause: '节点内存不足', zh: '为节点增加内存，或提高 limits.memory' },
  listener_memory: { pages: ['nodes'], cause: '节点内存不足', zh: '为节点增加内存，或提高 limits.memory' },
  listener_rate: { pages: ['listeners'], cause: '超过监听器的连接速率限制', zh: '如果节点能承受该负载，提高监听器的 connect_rate；客户端会重试' },
  listener_max_connections: { pages: ['listeners'], cause: '已达到连接数上限', zh: '提高 max_connections，或增加节点' },
  listener_node_max_connections: { pages: ['listeners'], cause: '已达到连接数上限', zh: '提高 max_connections，或增加节点' },
  listener_open_files: {
    pages: ['nodes'], cause: '节点已达到打开文件数上限',
    zh: '提高 systemd 单元中的 LimitNOFILE（或 ulimit -n）并重启节点，或增加节点',
  },
  listener_system_files: { pages: ['nodes'], cause: '机器已达到打开文件数上限', zh: '提高 sysctl 参数 fs.file-max，或增加节点' },
  listener_budget: { pages: ['address'], cause: '未认证的连接过多', zh: '提高 limits.unauthenticated_connections，或查明这些连接的来源' },
  inflight: {
    pages: ['user'], cause: '传输中的 QoS 2 消息超过 Receive Maximum，已被断开',
    zh: '提高 limits.receive_maximum 或用户的限额，或让客户端遵守该限制',
  },
  waited_for_place: {
    pages: ['nodes'], cause: '因其他未认证的连接而延迟',
    zh: '重连风暴会自行平息；否则提高 limits.unauthenticated_connections，或查明这些连接的来源',
  },
  waited_for_handshake: { pages: ['nodes'], cause: '因其他 TLS 握手而延迟', zh: '重连风暴会自行平息；节点的 CPU 核数越多，握手越快' },
  waited_for_cluster: {
    pages: ['nodes', 'flapping'], cause: '因客户端连接的速度超过集群的记录速度而延迟',
    zh: '重连风暴会自行平息；否则检查节点的 CPU 和磁盘，或找出反复重连的客户端',
  },
  user_connections: { pages: ['user'], cause: '已达到用户的连接数上限', zh: '提高用户或节点的限额，或减少客户端的用量' },
  subscriptions: { pages: ['user', 'subscriptions'], cause: '已达到订阅数上限', zh: '提高用户或节点的限额，或减少客户端的用量' },
  ended_groups: {
    pages: ['pools'], cause: '已结束且留有搁置消息的共享订阅组过多，无法创建新组',
    en: 'retry or discard those messages, and give workers a fixed group name', zh: '重试或丢弃这些消息，并为工作进程使用固定的组名',
  },
  shared_groups: { pages: ['user', 'pools'], cause: '已达到共享订阅组数上限', zh: '提高用户或节点的限额，或减少客户端的用量' },
  message_rate: { pages: ['user', 'device'], cause: '因超过消息速率限制被限速', zh: '提高用户或节点的速率限制，或降低客户端的发布速率' },
  byte_rate: { pages: ['user', 'device'], cause: '因超过字节速率限制被限速', zh: '提高用户或节点的速率限制，或降低客户端的发布速率' },
  unavailable: {
    pages: ['nodes'], cause: '节点当时未提供服务',
    en: 'check the state of the nodes; clients reconnect automatically',
    zh: '检查各节点的状态；客户端会自动重连',
  },
  listener_shutdown: {
    pages: ['nodes'], cause: '节点当时未提供服务',
    en: 'check the state of the nodes; clients reconnect automatically',
    zh: '检查各节点的状态；客户端会自动重连',
  },
  timeout: { pages: ['address'], cause: '等待客户端数据超时', zh: '确认客户端使用的是 MQTT，并检查到它的网络链路' },
  listener_timeout: { pages: ['address'], cause: '等待客户端数据超时', zh: '确认客户端使用的是 MQTT，并检查到它的网络链路' },
  protocol: { pages: ['timeline', 'address'], cause: '违反 MQTT 协议', zh: '更新客户端库，或确认客户端使用的是 MQTT' },
  listener_connection: { pages: ['address'], cause: '连接中断', zh: '检查客户端与节点之间的网络' },
  syslog: { pages: ['audit'], cause: '审计记录未送达 syslog 守护进程', zh: '确认守护进程正在运行，并检查 audit.syslog' },
};

/**
 * Failed TLS handshakes share one reason, and the common ones have a code as well.
 * @type {Record<string, Remedy | undefined>}
 */
export const handshakes = {
  plain_text: {
    pages: ['listeners'], cause: '在 TLS 端口上收到明文',
    zh: '在客户端启用 TLS；如果是负载均衡器的 PROXY 头，把它的地址加入监听器的 proxy_from',
  },
  server_untrusted: { pages: ['listeners'], cause: '设备不信任服务器证书的签发者', zh: '为设备配置签发监听器证书的 CA 的证书' },
  server_rejected: { pages: ['listeners'], cause: '设备拒绝了服务器证书', zh: '为设备配置 CA 证书，并确认它连接的名称在监听器的证书中' },
  no_certificate: {
    pages: ['certificates', 'listeners'], cause: '客户端未提供证书',
    en: 'give the device a certificate from a CA that the listener trusts',
    zh: '为设备配置由本集群信任的 CA 签发的证书',
  },
  unknown_authority: {
    pages: ['certificates', 'listeners'], cause: '客户端证书的 CA 不受信任或已停用',
    zh: '为设备配置由本集群信任的 CA 签发的证书',
  },
  insecure_signature: { pages: ['certificates'], cause: '客户端证书的签名算法不安全', zh: '让 CA 用 SHA-256 重新签发' },
  unsupported_signature: {
    pages: ['certificates'], cause: '不支持客户端证书的签名算法',
    zh: '用 SHA-256 重新签发；RSA-PSS 的盐长度须等于哈希长度',
  },
  issuer_not_ca: {
    pages: ['certificates'], cause: '客户端证书的签发者无权签发证书',
    zh: '用同一密钥重新签发 CA 证书，并设置 CA:TRUE 和 keyCertSign',
  },
  wrong_usage: { pages: ['certificates'], cause: '证书不能用于客户端认证', zh: '签发扩展密钥用途包含 clientAuth 的证书' },
  unsupported_curve: {
    pages: ['certificates'], cause: '不支持客户端证书的椭圆曲线',
    zh: '改用 P-256、P-384、P-521、RSA 或 Ed25519 密钥重新签发',
  },
  unreadable: {
    pages: ['certificates'], cause: '无法解析客户端证书',
    en: 'have its CA correct and reissue it, for example without a space in a URI',
    zh: '让 CA 更正后重新签发，例如去掉 URI 中的空格',
  },
  expired: {
    pages: ['certificates'], cause: '客户端证书已过期',
    en: 'issue a new certificate, and install it on the device',
    zh: '为设备更换新证书',
  },
  revoked: {
    pages: ['certificates'], cause: '客户端证书已吊销',
    en: 'if this device was replaced or retired, switch it off; otherwise issue a new certificate',
    zh: '如果这台设备已被更换或停用，请关闭它；否则请为它签发新证书',
  },
  no_common_version: { pages: ['listeners'], cause: '没有双方都支持的 TLS 版本', zh: '把设备配置为使用 TLS 1.2 或 1.3' },
};
