package alarm

import (
	"cmp"
	"strings"

	"github.com/mqcluster/mqcluster/api"
)

// dependency says which nodes' reports an alarm depends on. Without those reports, the absence of the alarm
// does not show that its cause is gone.
type dependency int

const (
	onState      dependency = iota // the replicated state, or the leader's own view
	onNodeUp                       // the current status of its node, which must be up
	onNodeMemory                   // what its node remembers, which a restart erases
	onAnyNode                      // what some node has seen lately
	onAllNodes                     // a comparison of all nodes
	onNoQuorum                     // the loss of quorum: the leader cannot record it
)

// kindInfo holds the titles, and the rules for starting and ending, that all alarms of one kind share.
type kindInfo struct {
	// title and titleZH can contain {node}, {about}, and {owner} for whichever is set.
	title, titleZH string
	depends        dependency
	// transient is true for a condition that a normal start or a single retry causes briefly.
	transient bool
	// hiddenBy lists the kinds that are reported instead of this one although its cause persists.
	hiddenBy []string
}

const (
	noLeader       = "no_leader"
	noService      = "no_service"
	nodeDown       = "node_down"
	diskFull       = "disk_full"
	logStalled     = "log_stalled"
	entriesLost    = "entries_lost"
	clusterDown    = "cluster_down"
	devicesOffline = "devices_offline"
	topicsSilent   = "topics_silent"
	webhookFailed  = "alarm_webhook_failed"
	testKind       = "test"
)

var kinds = map[string]kindInfo{
	"removed":            {title: "Node {node} was removed", titleZH: "节点 {node} 已被移出集群", depends: onNoQuorum},
	"electing":           {title: "Leader election in progress", titleZH: "正在选举主节点", depends: onNoQuorum},
	noLeader:             {title: "No leader", titleZH: "集群没有主节点", depends: onNoQuorum},
	"no_quorum":          {title: "Quorum lost", titleZH: "集群失去多数派", depends: onNoQuorum},
	"cut_off":            {title: "Node {node} is cut off from the leader", titleZH: "节点 {node} 与主节点失去联系", depends: onNoQuorum},
	noService:            {title: "No node takes clients", titleZH: "没有节点接受客户端", transient: true},
	clientsGone:          {title: "Most clients are gone", titleZH: "多数客户端已掉线"},
	acksSlow:             {title: "Acknowledgements are slow", titleZH: "消息确认缓慢", depends: onAnyNode},
	frequentElections:    {title: "Frequent elections", titleZH: "选举频繁"},
	endpointNoHolder:     {title: "No host holds the floating address", titleZH: "没有主机持有浮动地址", transient: true},
	endpointConflict:     {title: "Several hosts hold the floating address", titleZH: "多台主机持有浮动地址"},
	endpointNoStandby:    {title: "The floating address has no standby", titleZH: "浮动地址没有备用主机", transient: true, hiddenBy: []string{endpointNoHolder, endpointConflict}},
	"zone_critical":      {title: "The loss of one zone would stop the cluster", titleZH: "失去一个区域就会使集群停止", transient: true},
	queueNearLimit:       {title: "A queue is nearly full", titleZH: "队列即将写满"},
	queuesNearLimit:      {title: "The space for queues is running out", titleZH: "队列空间即将用尽"},
	logStalled:           {title: "Node {node} cannot write to the Raft log", titleZH: "节点 {node} 无法写入 Raft 日志", depends: onNoQuorum},
	"node_halted":        {title: "Node {node} has stopped", titleZH: "节点 {node} 已停止运行", depends: onNoQuorum},
	clusterDown:          {title: "The cluster was down", titleZH: "集群曾停止运行"},
	"refusing_publishes": {title: "Publishes are refused", titleZH: "消息发布被拒绝"},
	"audit_short":        {title: "Recent audit records are being displaced", titleZH: "近期审计记录正被挤出"},
	tenantQuota:          {title: "A tenant is near a quota: {about}", titleZH: "租户即将用尽配额：{about}"},
	"tenant_flood":       {title: "Tenant {about} is throttled", titleZH: "租户 {about} 被限速"},
	"few_voters":         {title: "No failure tolerance", titleZH: "集群无法容忍节点故障", transient: true},
	"mixed_versions":     {title: "Mixed versions", titleZH: "节点版本不一致"},
	"split_brain":        {title: "Split brain", titleZH: "集群脑裂"},
	"other_cluster":      {title: "Another cluster at the address of {node}", titleZH: "节点 {node} 的地址被其他集群占用"},
	"secrets_differ":     {title: "Bootstrap secrets differ", titleZH: "引导密钥不一致", depends: onAllNodes},
	"apply_differs":      {title: "Copies of apply.file differ", titleZH: "apply.file 副本不一致", depends: onAllNodes},
	"replicas_differ":    {title: "Nodes hold different data", titleZH: "节点数据不一致", depends: onAllNodes},

	nodeDown:                 {title: "Node {node} is unreachable", titleZH: "节点 {node} 无法访问", depends: onNodeUp},
	"draining":               {title: "Node {node} is drained", titleZH: "节点 {node} 已疏散", depends: onNodeUp, transient: true},
	"lagging":                {title: "Node {node} is behind", titleZH: "节点 {node} 同步滞后", depends: onNodeUp, transient: true, hiddenBy: []string{"draining"}},
	"version_too_old":        {title: "Version of {node} is too old", titleZH: "节点 {node} 的版本过旧", depends: onNodeUp},
	"link_broken":            {title: "Broken link: {about}", titleZH: "链路中断：{about}", depends: onAllNodes, transient: true},
	"no_lease":               {title: "Node {node} has no lease", titleZH: "节点 {node} 没有租约", depends: onNodeUp, transient: true, hiddenBy: []string{"draining", "lagging", "version_too_old"}},
	"not_ready":              {title: "Node {node} is not ready", titleZH: "节点 {node} 未就绪", depends: onNodeUp, transient: true, hiddenBy: []string{"draining", "lagging", "no_lease"}},
	"disk_low":               {title: "Disk of {node} is nearly full", titleZH: "节点 {node} 磁盘空间不足", depends: onNodeUp, hiddenBy: []string{diskFull}},
	diskFull:                 {title: "Disk of {node} is full", titleZH: "节点 {node} 磁盘已满", depends: onNodeUp},
	"disk_slow":              {title: "Disk of {node} is slow", titleZH: "节点 {node} 磁盘写入缓慢", depends: onNodeMemory},
	"memory_short":           {title: "Node {node} is low on memory", titleZH: "节点 {node} 内存不足", depends: onNodeMemory},
	"connections_near_limit": {title: "Node {node} is near its connection limit", titleZH: "节点 {node} 的连接数接近上限", depends: onNodeUp},
	"clock":                  {title: "Clock of {node} is wrong", titleZH: "节点 {node} 时钟偏差过大", depends: onNodeUp},
	"snapshot_damaged":       {title: "Damaged snapshot on {node}", titleZH: "节点 {node} 快照损坏", depends: onNodeMemory},
	"snapshot_failing":       {title: "Snapshots are failing on {node}", titleZH: "节点 {node} 无法生成快照", depends: onNodeMemory},
	"log_damaged":            {title: "Damaged Raft log on {node}", titleZH: "节点 {node} 的 Raft 日志损坏", depends: onNodeMemory},
	entriesLost:              {title: "Node {node} has entries that the cluster lost", titleZH: "节点 {node} 持有集群已丢失的日志条目", depends: onNodeUp},
	"node_rebuilding":        {title: "Node {node} is being rebuilt", titleZH: "节点 {node} 正在重建", depends: onNodeUp},
	"node_rebuilt":           {title: "Node {node} was rebuilt", titleZH: "节点 {node} 已重建", depends: onNodeUp},
	"members_file":           {title: "Node {node} cannot follow its members file", titleZH: "节点 {node} 无法应用成员文件", depends: onNodeMemory},
	"config_changed":         {title: "Configuration of {node} is not applied", titleZH: "节点 {node} 的配置尚未生效", depends: onNodeUp},
	"apply_failed":           {title: "Node {node} cannot apply apply.file", titleZH: "节点 {node} 无法应用 apply.file", depends: onNodeMemory},
	"listener_closed":        {title: "Listener {about} of {node} has failed", titleZH: "节点 {node} 的监听器 {about} 异常", depends: onNodeUp},
	webhookFailed:            {title: "Alarm webhook is failing on {node}", titleZH: "节点 {node} 调用告警 Webhook 失败", depends: onNodeMemory, transient: true},

	"node_certificate":     {title: "Certificate of {node} is expiring", titleZH: "节点 {node} 的证书即将过期", depends: onNodeUp},
	"listener_certificate": {title: "Certificate of listener {about} on {node} needs renewal", titleZH: "节点 {node} 的监听器 {about} 需要更新证书", depends: onNodeUp},
	"listener_crl":         {title: "CRL of listener {about} on {node} needs renewal", titleZH: "节点 {node} 的监听器 {about} 需要更新 CRL", depends: onNodeUp},
	"certificate_rejected": {title: "Listener {about} on {node} rejected its certificate files", titleZH: "节点 {node} 的监听器 {about} 无法使用新的证书文件", depends: onNodeUp, transient: true},
	"ca_key_missing":       {title: "No node has the CA key", titleZH: "没有节点持有 CA 私钥", transient: true},
	clientCertificates:     {title: "Client certificates are expiring", titleZH: "客户端证书即将过期"},
	"ca_certificate":       {title: "Cluster CA is expiring", titleZH: "集群 CA 即将过期"},

	devicesOffline:  {title: "Devices offline: {about}", titleZH: "设备离线：{about}"},
	topicsSilent:    {title: "Topics are silent: {about}", titleZH: "主题无消息：{about}"},
	clientsRefused:  {title: "Clients are being refused", titleZH: "客户端被拒绝", depends: onAnyNode},
	messagesDropped: {title: "Messages are being dropped", titleZH: "消息被丢弃", depends: onAnyNode},
	clientIDFlaps:   {title: "Duplicate client ID", titleZH: "客户端 ID 重复", depends: onAnyNode},
	consumerStalled: {title: "A consumer makes no progress", titleZH: "订阅者停止处理消息", depends: onAnyNode},
	"panic":         {title: "A bug has ended a connection", titleZH: "程序错误导致连接中断", depends: onAnyNode},
	"mesh_stranger": {title: "Unknown host at the mesh port", titleZH: "未知主机连接节点间端口", depends: onAnyNode},
	auditLost:       {title: "Audit records are not reaching syslog", titleZH: "审计记录未送达 syslog", depends: onAnyNode},
	"source_down":   {title: "Authentication backend {about} is down", titleZH: "认证后端 {about} 不可用", depends: onAnyNode},

	queueRefusing:  {title: "A full queue refuses publishes", titleZH: "队列已满，消息发布被拒绝"},
	delayedOverdue: {title: "Delayed messages are overdue", titleZH: "延迟消息已逾期"},

	consumerGone: {title: "A consumer is gone", titleZH: "订阅者已断开"},
	shareStalled: {title: "Worker pool {about} is stalled", titleZH: "工作池 {about} 停滞"},
	shareFailing: {title: "Workers keep failing", titleZH: "工作进程反复失败", depends: onAnyNode},
	shareRefused: {title: "Worker pool {about} has rejected messages", titleZH: "工作池 {about} 有被拒绝的消息"},

	"connector_paused":   {title: "Connector {about} is paused", titleZH: "连接器 {about} 已暂停"},
	"connector_waiting":  {title: "Connector {about} cannot deliver", titleZH: "连接器 {about} 无法投递", depends: onAnyNode, hiddenBy: []string{"connector_paused"}},
	"connector_behind":   {title: "Connector {about} is falling behind", titleZH: "连接器 {about} 消息积压", hiddenBy: []string{"connector_paused", "connector_waiting"}},
	"connector_partial":  {title: "Connector {about} is only partly working", titleZH: "连接器 {about} 部分失效", depends: onAnyNode, hiddenBy: []string{"connector_paused", "connector_waiting", "connector_behind"}},
	"connector_refused":  {title: "Connector {about} has rejected messages", titleZH: "连接器 {about} 有被拒绝的消息"},
	"connector_dropping": {title: "Connector {about} is dropping messages", titleZH: "连接器 {about} 正在丢弃消息"},

	backupFailed:     {title: "Backup failed: {owner}", titleZH: "备份失败：{owner}"},
	backupStale:      {title: "Backup is overdue: {owner}", titleZH: "备份逾期：{owner}"},
	backupIncomplete: {title: "Backup is incomplete: {owner}", titleZH: "备份不完整：{owner}"},

	historyStalled:       {title: "History segments are not being sealed", titleZH: "历史分段无法封存", depends: onAnyNode},
	"history_short":      {title: "History {about} is too small for its age", titleZH: "消息历史 {about} 的容量不足"},
	"history_gap":        {title: "Recorded history was lost", titleZH: "历史消息丢失", depends: onAnyNode},
	historyWriteFailed:   {title: "Node {node} cannot write history", titleZH: "节点 {node} 无法写入历史消息", depends: onNodeMemory},
	"history_incomplete": {title: "Node {node} is missing history", titleZH: "节点 {node} 缺少历史分段", depends: onNodeMemory},
	"history_no_space":   {title: "Disk of {node} is too small for the history", titleZH: "节点 {node} 的磁盘容纳不下历史消息", depends: onNodeMemory},
	"history_damaged":    {title: "Damaged history segment on {node}", titleZH: "节点 {node} 历史分段损坏", depends: onNodeMemory},

	testKind: {title: "Test alarm from {node}", titleZH: "来自节点 {node} 的测试告警"},
}

// manualURL is where the manual can be read. The Prometheus alert rules link to the same place.
const manualURL = "https://github.com/mqcluster/mqcluster/blob/main/docs/"

// withRunbook returns a with the links to its section of the runbook, whose anchor is its kind. Records do not
// store the links, so those that an older version wrote get them too.
func withRunbook(a api.Alarm) api.Alarm {
	a.Runbook, a.RunbookZH = manualURL+"runbook.md#"+a.Kind, manualURL+"runbook.zh-CN.md#"+a.Kind
	return a
}

// withRemedy appends a remedy to the text of a, and keeps the text without it as the symptom.
func withRemedy(a api.Alarm, remedy phrase) api.Alarm {
	a.Symptom, a.SymptomZH = a.Text, a.TextZH
	a.Text, a.TextZH = a.Text+" "+remedy.en, a.TextZH+remedy.zh
	return a
}

func newAlarm(level, kind, node, about string, text phrase) api.Alarm {
	names := strings.NewReplacer("{node}", node, "{about}", about, "{owner}", cmp.Or(node, about))
	return withRunbook(api.Alarm{
		Level: level, Kind: kind, Node: node, About: about,
		Title: names.Replace(kinds[kind].title), TitleZH: names.Replace(kinds[kind].titleZH), Text: text.en, TextZH: text.zh,
	})
}
