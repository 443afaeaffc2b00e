package alarm

// chinese maps every format of say, and every noun of plural, to its Simplified Chinese.
var chinese = map[string]string{
	"Node %s is no longer a member of the cluster: %s.": "" +
		"节点 %s 已不再是集群成员：%s。",
	"There is no leader, although a quorum of voters is reachable: an election is in progress, and no messages are acknowledged until it completes.": "" +
		"多数投票节点可以访问，但集群暂时没有主节点：选举正在进行，完成之前不会确认任何消息。",
	"There is no leader, so no messages are acknowledged. Bring a quorum of voters back online (missing: %s). Only if they are permanently lost, run mqcluster recover.": "" +
		"集群没有主节点，因此无法确认任何消息。请让多数投票节点恢复在线（缺少：%s）。只有在它们永久丢失时，才运行 mqcluster recover。",
	"The cluster has lost quorum, so no messages are acknowledged. Bring a failed voter back online (missing: %s).": "" +
		"集群已失去多数派，因此无法确认任何消息。请恢复一个发生故障的投票节点（缺少：%s）。",
	"Node %s has no contact with the leader, but other nodes have: check the network between it and the nodes that it cannot reach. Do not run mqcluster recover.": "" +
		"节点 %s 与主节点失去联系，但其他节点没有：请检查它与无法访问的节点之间的网络。不要运行 mqcluster recover。",
	"The cluster has a quorum, but no node takes clients: return a drained node to service (mqcluster drain --off), or bring back the nodes that are down or cut off.": "" +
		"集群拥有多数派，但没有节点接受客户端：请让已疏散的节点恢复服务（mqcluster drain --off），或恢复已停止或被隔离的节点。",
	"Node %s has joined but has never started: start it. If the join failed, run it again, or remove the node with mqcluster leave %[1]s.": "" +
		"节点 %s 已加入，但从未启动：请启动它。如果加入失败，请重新加入，或用 mqcluster leave %[1]s 移除该节点。",
	"Several hosts (%s) hold the floating address %s, so connections break: check that keepalived runs on them, and that VRRP (IP protocol 112) passes between them.": "" +
		"多台主机（%s）同时持有浮动地址 %s，连接会因此中断：请检查这些主机上的 keepalived 是否在运行，以及 VRRP（IP 协议 112）能否在它们之间通过。",
	"No host holds the floating address %s, so devices cannot connect: check keepalived and HAProxy, and repair them with terraform apply or mqcluster endpoint install.": "" +
		"没有主机持有浮动地址 %s，设备无法连接：请检查 keepalived 和 HAProxy，并用 terraform apply 或 mqcluster endpoint install 修复。",
	"No other host could take the floating address %s if its holder failed: check keepalived and HAProxy on the other hosts, and repair them with terraform apply or mqcluster endpoint install.": "" +
		"如果持有者发生故障，没有其他主机能接管浮动地址 %s：请检查其他主机上的 keepalived 和 HAProxy，并用 terraform apply 或 mqcluster endpoint install 修复。",
	"The cluster would stop if it lost zone %s: %s.": "如果失去区域 %s，集群将停止：%s。",
	"put voters in three zones; with two server rooms, add a node in a third place with mqcluster join --witness": "" +
		"请把投票节点放在三个区域；如果只有两个机房，请用 mqcluster join --witness 在第三个地点添加节点",
	"bring back the voters that are down":        "请恢复已停止的投票节点",
	"repair the network between the other zones": "请修复其他区域之间的网络",
	"set node.zone on the nodes that have none, because they may be there too": "" +
		"请为尚未设置的节点设置 node.zone，因为它们也可能位于该区域",
	"run nodes in two zones besides that of the witness": "请在见证节点所在区域之外的两个区域运行节点",
	"Publishers on %s keep waiting more than a second for acknowledgements: check the disk, the CPU and the network of %s, and whether a client publishes far more than usual (mqcluster top).": "" +
		"%s 上的发布者持续等待一秒以上才收到确认：请检查 %s 的磁盘、CPU 和网络，以及是否有客户端的发布量远超平时（mqcluster top）。",
	"Publishes are refused, because there is no more room for the queue of %s: repair the connector's target or start the group's workers, and retry or clear their rejected messages. To gain time, enlarge the volumes, or raise queue.total_bytes or the tenant's quota.%s": "" +
		"%s 的队列已没有空间，消息发布被拒绝：请修复连接器的目标或启动组内成员，并重试或清除被拒绝的消息。如需争取时间，请扩大存储卷，或提高 queue.total_bytes 或租户的配额。%s",
	" If the jobs of share group %s are not needed, discard them (mqcluster share purge %s).": "" +
		"如果不再需要共享订阅组 %s 的任务，可将其丢弃（mqcluster share purge %s）。",
	" If several of them hold the same messages, discarding those of one frees no room (mqcluster share list).": "" +
		"如果其中多个队列持有相同的消息，只丢弃一个队列的消息不会释放空间（mqcluster share list）。",
	"The space for queues was running out earlier. The leader is checking whether that is over.": "" +
		"队列空间此前即将用尽，主节点正在确认该情况是否已经结束。",
	"The cluster has set aside %s that missed delayed.max_late (mqcluster delayed list).": "" +
		"%s的逾期时间超过了 delayed.max_late，已被搁置（mqcluster delayed list）。",
	"Publish them (mqcluster delayed publish FILTER), or cancel them (mqcluster delayed clear FILTER --overdue).": "" +
		"请发布这些消息（mqcluster delayed publish FILTER），或将其取消（mqcluster delayed clear FILTER --overdue）。",
	"There were %d elections in 15 minutes, and each delays all messages: check the disks and the CPU of the voters, and for packet loss between them.": "" +
		"15 分钟内进行了 %d 次选举，每次都会延迟所有消息：请检查投票节点的磁盘和 CPU，以及它们之间是否丢包。",
	"Only %d of about %d clients are connected, and the others have lost their connections and stay away: check the load balancer, the firewall, DNS and the devices' network (mqcluster doctor --connect ADDRESS).": "" +
		"约 %[2]d 个客户端中只有 %[1]d 个在线，其余的连接已中断且一直未恢复：请检查负载均衡器、防火墙、DNS 和设备所在的网络（mqcluster doctor --connect ADDRESS）。",
	"No reachable node has the CA key, so certificates cannot be issued or renewed: bring a voter back, or restore the key from a backup that includes it.": "" +
		"可访问的节点都没有 CA 私钥，因此无法签发或续期证书：请恢复一个投票节点，或从包含该私钥的备份中恢复。",
	"In share group %s, %s, the oldest for %v. %s (mqcluster share show).": "" +
		"共享订阅组 %s 中，%s，最早的已等待 %v。%s（mqcluster share show）。",
	"Its workers are too slow: speed them up, or add more": "" +
		"其工作进程太慢：请加快处理速度，或增加工作进程",
	"None of its workers is connected: start them before their sessions expire, which sets the messages aside": "" +
		"其工作进程都不在线：请在它们的会话过期之前启动它们，否则这些消息会被搁置",
	"Only some of its workers may read them, and those are offline or too slow: start them, or permit others": "" +
		"只有部分工作进程可以读取这些消息，而它们不在线或太慢：请启动它们，或给其他工作进程授权",
	"They are held up by %s: read the log of that worker, and restart it": "" +
		"消息卡在 %s：请查看该工作进程的日志并重启它",
	"Node %s has %d of at most %d clients, so it cannot take over those of a node that fails: raise limits.max_connections, or add a node.": "" +
		"节点 %s 有 %d 个客户端，上限为 %d 个，因此无法接管故障节点的客户端：请提高 limits.max_connections，或添加节点。",
	"clients": "个客户端",
	"Durable publishes are refused because disks are nearly full: free disk space on the nodes that report low space.": "" +
		"磁盘即将写满，需要持久化的消息发布被拒绝：请在报告空间不足的节点上释放磁盘空间。",
	"Node %s cannot apply its apply.file, so users, ACLs, settings and connectors may not match it: %s. It tries again automatically.": "" +
		"节点 %s 无法应用其 apply.file，用户、ACL、设置和连接器可能与该文件不一致：%s。节点会自动重试。",
	"The voters have different copies of apply.file (%s), so a change of leader can delay or undo changes: give every voter the same file.": "" +
		"各投票节点上的 apply.file 内容不同（%s），主节点切换可能推迟或撤销更改：请为所有投票节点提供同一份文件。",
	"The audit log is full and reaches back only %s instead of %s, so new records displace recent ones: find their source (mqcluster audit list), and set audit.max_age or audit.syslog.": "" +
		"审计日志已满，只能追溯 %s，而不是 %s，新记录正在挤出近期的记录：请查明其来源（mqcluster audit list），并设置 audit.max_age 或 audit.syslog。",
	"Tenant %s is throttled, because it is filling the park's queue of %s far faster than usual: stop the client that floods, or else make that queue's reader catch up, end its session or raise its limits.": "" +
		"租户 %s 被限速，因为它正以远超平时的速度占用园区中 %s 的队列：请停止大量发布的客户端；或者让该队列的读取方赶上进度、结束其会话或提高其上限。",
	"Tenant %s is throttled, because it is filling the history %s far faster than usual: stop the client that floods, or else raise the maximum size of the history (mqcluster history set).": "" +
		"租户 %s 被限速，因为它正以远超平时的速度占用消息历史 %s：请停止大量发布的客户端，或者调高该消息历史的最大容量（mqcluster history set）。",
	"Tenant %s is throttled, because it is filling the queue of connector %s far faster than usual: stop the client that floods, or else repair the connector's target or raise its limits.": "" +
		"租户 %s 被限速，因为它正以远超平时的速度占用连接器 %s 的队列：请停止大量发布的客户端，或者修复该连接器的目标或提高其上限。",
	"Tenant %s uses %d%% of its quota %s: raise it with mqcluster tenant set, or have the tenant use less.": "" +
		"租户 %s 已使用 %d%% 的 %s 配额：请用 mqcluster tenant set 提高配额，或让该租户减少用量。",
	"stop it, empty its data directory and join it again": "" +
		"请停止该节点，清空其数据目录，然后重新加入集群",
	"Node %s is unreachable: check that its machine and its process are running. If they are, see its server log: it may be waiting to be rebuilt.": "" +
		"节点 %s 无法访问：请检查其主机和进程是否正在运行。如果都在运行，请查看其服务器日志：它可能正在等待重建。",
	"The disk of %s is nearly full: free some disk space.": "" +
		"节点 %s 的磁盘即将写满：请释放磁盘空间。",
	"The disk of %s is full, and the node cannot serve clients: free some disk space.": "" +
		"节点 %s 的磁盘已满，无法为客户端提供服务：请释放磁盘空间。",
	"Node %s is drained: new clients connect to other nodes until it is returned to service.": "" +
		"节点 %s 已疏散：在它恢复服务之前，新的客户端将连接到其他节点。",
	"Node %s runs version %s, which is too old for the cluster, so it serves no clients: install the version of the other nodes.": "" +
		"节点 %s 运行的版本 %s 对本集群而言过旧，因此不为客户端提供服务：请安装与其他节点相同的版本。",
	"Node %s is much slower than the others, so its clients were sent to them: check %s. It serves again when it keeps up.": "" +
		"节点 %s 比其他节点慢得多，其客户端已转到其他节点：请检查%s。它跟上之后会自动恢复服务。",
	"its disk": "它的磁盘",
	"its CPU":  "它的 CPU",
	"the bandwidth, packet loss and MTU of its link": "其链路的带宽、丢包和 MTU",
	"Node %s does not store what the leader sends in time, so the cluster cannot rely on it: check its disk, and the bandwidth, packet loss and MTU of its link.": "" +
		"节点 %s 未能及时保存主节点发来的日志，集群无法依靠它：请检查它的磁盘，以及其链路的带宽、丢包和 MTU。",
	"Nodes %s and %s are running, but cannot reach each other, so QoS 0 messages between them go through the Raft log, and one more failure may stop the cluster: check the network between them.": "" +
		"节点 %s 和 %s 都在运行，但彼此无法访问，因此它们之间的 QoS 0 消息改经 Raft 日志传递，再发生一次故障就可能使集群停止：请检查它们之间的网络。",
	"Node %s has %d Raft log entries left to apply: it accepts no clients until it has caught up.": "" +
		"节点 %s 还有 %d 条 Raft 日志尚未应用：追上进度之前不接受客户端连接。",
	"Node %s has no lease and cannot acknowledge messages: check that it can reach the leader.": "" +
		"节点 %s 没有租约，无法确认消息：请检查它能否访问主节点。",
	"Node %s is not ready: unless it is still starting, check its server log.": "" +
		"节点 %s 未就绪：如果它不是正在启动，请查看其服务器日志。",
	"Node %s is low on memory: %s. Add memory to the node, or raise limits.memory.": "" +
		"节点 %s 内存不足：%s。请为该节点增加内存，或调高 limits.memory。",
	"The certificate of %s has expired by the clock of %s, which shows %s: correct that clock if it is wrong. Otherwise a voter renews its own certificate, and another node must join again.": "" +
		"节点 %s 的证书已过期（按节点 %s 的时钟，当前为 %s）：如果该时钟有误，请先校正。否则，投票节点会自行续期，其他节点需要重新加入集群。",
	"The certificate that %s presents to clients is valid from %s to %s, but its clock shows %s: correct the clock if it is wrong. Otherwise its server log says why the renewal fails.": "" +
		"节点 %s 向客户端出示的证书有效期为 %s 至 %s，但其时钟显示 %s：如果时钟有误，请先校正。否则请查看其服务器日志，其中有续期失败的原因。",
	"The certificate of %s expires in %s and has not been renewed: check the node's clock and that it can reach the leader.": "" +
		"节点 %s 的证书将在 %s后过期，且尚未续期：请检查该节点的时钟，以及它能否访问主节点。",
	"new clients and subscriptions are refused for the users that hold the most memory: %s": "" +
		"以下占用内存最多的用户，其新客户端和新订阅被拒绝：%s",
	"new clients are refused": "新的客户端被拒绝",
	"is closed":               "处于关闭状态",
	"is still using its previous configuration": "仍在使用之前的配置",
	"Listener %s of %s at %s %s since %s: %s. The node retries automatically.": "" +
		"节点 %[2]s 的监听器 %[1]s（%[3]s）自 %[5]s 起%[4]s：%[6]s。节点会自动重试。",
	"The disk of %s takes %d ms per synced write, which delays acknowledgements: check what else is using the disk, or give the node a faster one.": "" +
		"节点 %s 的磁盘每次同步写入耗时 %d 毫秒，导致消息确认变慢：请检查是否有其他程序占用该磁盘，或更换更快的磁盘。",
	"A snapshot of %s was damaged: the node replaces it automatically, but check its server log and its disk.": "" +
		"节点 %s 的一个快照已损坏：节点会自动替换它，但请检查其服务器日志和磁盘。",
	"Node %s cannot follow mesh.members_file: %s.": "节点 %s 无法按照 mesh.members_file 调整成员：%s。",
	"The configuration file of %s has changed: %s.": "" +
		"节点 %s 的配置文件已更改：%s。",
	"Node %s cannot call the alarm webhook: %s. Fix the cause, then send a test alarm (mqcluster alarm test).": "" +
		"节点 %s 无法调用告警 Webhook：%s。排除原因后，请发送一条测试告警（mqcluster alarm test）。",
	"The certificate of listener %s of %s expires in %s: replace the certificate file, which is reloaded automatically.": "" +
		"节点 %[2]s 的监听器 %[1]s 的证书将在 %[3]s后过期：请替换证书文件，节点会自动重新加载。",
	"The certificate of listener %s of %s has expired, and clients that verify it cannot connect: replace the certificate file, which is reloaded automatically.": "" +
		"节点 %[2]s 的监听器 %[1]s 的证书已过期，校验证书的客户端无法连接：请替换证书文件，节点会自动重新加载。",
	"ahead of": "快",
	"behind":   "慢",
	"The clock of %s is %v %s the other nodes: enable time synchronisation on it, because certificates and JWTs are validated against that clock.": "" +
		"节点 %[1]s 的时钟比其他节点%[3]s %[2]v：请在该节点上启用时间同步，因为证书和 JWT 都依据该时钟校验。",
	"Only %s: the cluster cannot survive a node failure. Add nodes until there are three voters.": "" +
		"只有 %s：任何节点发生故障，集群都将不可用。请添加节点，直到有三个投票节点。",
	"voters": "个投票节点",
	"The nodes are running %d different versions: finish the upgrade.": "" +
		"各节点正在运行 %d 个不同的版本：请完成升级。",
	"client certificates":           "张客户端证书",
	"node %s":                       "节点 %s",
	"job %s":                        "任务 %s",
	"The scheduled backup of %s %s": "%s 的定时备份%s",
	"failed: %s. This alarm clears after the next successful backup.": "" +
		"失败：%s。下一次备份成功后，此告警即恢复。",
	"none has succeeded yet":  "至今没有成功过",
	"the last one is from %s": "上一次成功是在 %s",
	"is stale, %s: check that %s is running, that it is still scheduled, and that its target responds. If it was stopped on purpose, run mqcluster backup report %s --forget.": "" +
		"已逾期，%s：请检查%s 是否在运行、备份计划是否仍然有效，以及备份目标是否可用。如果是有意停止的，请运行 mqcluster backup report %s --forget。",
	"lacks the CA key, so a restore would lock out devices: %s.": "" +
		"不含 CA 私钥，用它恢复后设备将无法连接：%s。",
	"The backups of %s leave out the history segments, so a restore would lose recorded messages: %s. If this is intended, set backup.history to off.": "" +
		"%s 的备份不含历史分段，用它恢复会丢失已记录的消息：%s。如果是有意如此，请将 backup.history 设为 off。",
	"turn on the setting backup.history (mqcluster setting set backup.history on)": "" +
		"请开启设置 backup.history（mqcluster setting set backup.history on）",
	"have the job run mqcluster backup with --history DIR and save that directory, which the AWS module does while backup.history is on": "" +
		"请让该任务运行 mqcluster backup 时加上 --history DIR 并保存该目录；backup.history 为 on 时，AWS 模块会自动这样做",
	"Connector %s %s":        "连接器 %s %s",
	"No messages are queued": "没有排队的消息",
	"%s, the oldest for %v":  "%s，最早的已等待 %v",
	"messages are queued":    "条消息正在排队",
	"is paused. %s. Resume it when its target is ready (mqcluster connector resume %s).": "" +
		"已暂停。%s。目标系统就绪后请恢复它（mqcluster connector resume %s）。",
	"cannot deliver to %s: %s. %s. Fix the target, or skip the bad messages (mqcluster connector skip %s).": "" +
		"无法投递到 %s：%s。%s。请修复目标系统，或跳过有问题的消息（mqcluster connector skip %s）。",
	"keeps failing to deliver its oldest message to %s: %s. The target has accepted %s. " +
		"The oldest is set aside after a few more are accepted, or you can skip it now (mqcluster connector skip %s).": "" +
		"最早的消息一直无法投递到 %s：%s。目标系统已接受 %s。再接受几条后，最早的消息会转为被拒消息；也可立即跳过（mqcluster connector skip %s）。",
	"later messages": "条后续消息",
	"cannot deliver to %s: %s. %s. It is checking whether one message is the cause. " +
		"Fix the target, or skip the oldest message (mqcluster connector skip %s).": "" +
		"无法投递到 %s：%s。%s。正在检查是否由某一条消息引起。请修复目标系统，或跳过最早的消息（mqcluster connector skip %s）。",
	"cannot deliver to %s: %s. %s. Fix the cause; delivery is retried automatically.": "" +
		"无法投递到 %s：%s。%s。请排除故障原因，投递会自动重试。",
	"is falling behind. %s. If the backlog does not shrink, speed up the target or split the topics across more connectors.": "" +
		"出现积压。%s。如果积压没有减少，请提高目标系统的处理速度，或将主题分给更多的连接器。",
	"is falling behind at its rate of %s. %s. If the backlog does not shrink, raise the rate or send fewer messages.": "" +
		"在 %s 的速率限制下出现积压。%s。如果积压没有减少，请提高 rate 或减少消息。",
	"is only partly working: %s. Fix the cause, then pause and resume it (mqcluster connector pause %s).": "" +
		"只有部分功能正常：%s。排除原因后，请先暂停再恢复它（mqcluster connector pause %s）。",
	"could not deliver %s: look at the reasons, then retry or discard them (mqcluster connector refused %s).": "" +
		"有 %s未能投递：请查看原因，然后重试或丢弃（mqcluster connector refused %s）。",
	"messages": "条消息",
	"has reached a queue limit and dropped its oldest messages, %d in total. Restore delivery, or raise the limit.": "" +
		"的队列已达上限，最早的消息被丢弃，累计 %d 条。请恢复投递，或调高上限。",
	"The cluster's CA expires in %s, and every certificate with it: replace it with mqcluster ca rotate and mqcluster ca retire.": "" +
		"集群 CA 将在 %s后过期，届时所有证书都会失效：请用 mqcluster ca rotate 和 mqcluster ca retire 更换 CA。",
	"Listener %s of %s cannot use its changed certificate files, and would stay closed after a restart: %s. It uses the previous ones until you correct them.": "" +
		"节点 %[2]s 的监听器 %[1]s 无法使用更改后的证书文件，重启后将无法打开：%[3]s。在修正之前，它继续使用原来的文件。",
	"A CRL of listener %s of %s expires at %s: update its crl_file, or clients of that CA will be refused.": "" +
		"节点 %[2]s 的监听器 %[1]s 的一个 CRL 将于 %[3]s 过期：请更新其 crl_file，否则该 CA 签发的客户端将被拒绝。",
	"A CRL of listener %s of %s has expired, and clients of that CA are refused: update its crl_file.": "" +
		"节点 %[2]s 的监听器 %[1]s 的一个 CRL 已过期，该 CA 签发的客户端正被拒绝：请更新其 crl_file。",
	"Node %s cannot write history segments (%s): check its disk and the permissions of its data directory.": "" +
		"节点 %s 无法写入历史分段（%s）：请检查其磁盘和数据目录的权限。",
	"Node %s is missing %s, and readers that need them wait: it fetches them automatically, so keep the other nodes running and start any that is down.": "" +
		"节点 %s 缺少 %s，需要这些分段的读取方正在等待：节点会自动获取，请保持其他节点运行，并启动已停止的节点。",
	"history segments": "个历史分段",
	"The disk of %s is too small for the history, so the node does not keep the oldest segments: enlarge the disk, or lower the maximum size of a history (mqcluster history set).": "" +
		"节点 %s 的磁盘容纳不下全部历史消息，因此不再保留最早的分段：请扩容磁盘，或调低消息历史的最大容量（mqcluster history set）。",
	"A history segment of %s was damaged: the node fetches it again automatically, but check its server log and its disk.": "" +
		"节点 %s 的一个历史分段已损坏：节点会自动重新获取，但请检查其服务器日志和磁盘。",
	"History segments are not being sealed, because no majority of the voters has written identical files: check the voters' disks and run mqcluster verify, or the oldest unsealed records will be dropped.": "" +
		"历史分段无法封存，因为写出相同文件的投票节点未过半数：请检查各投票节点的磁盘并运行 mqcluster verify，否则最早的未封存记录将被丢弃。",
	"Recorded history was lost within the last day, and readers see a gap in its place: the server log has the time range and the cause.": "" +
		"过去一天内有历史消息丢失，读取方会在相应位置看到缺口：时间范围和原因见服务器日志。",
	"History %s holds only %s of its %s, because its maximum size of %s is too small: raise that, or lower its maximum age (mqcluster history set).": "" +
		"消息历史 %[1]s 的最大容量 %[4]s 不足，应保留 %[3]s，实际只保留了 %[2]s：请调高最大容量，或缩短保留时长（mqcluster history set）。",
	"The cluster was down for up to %s, from %s to %s, and is running again: if this was not planned, check the power supply and the server logs.": "" +
		"集群从 %[2]s 到 %[3]s 停止运行，最长 %[1]s，现已恢复：如果不是计划内的停机，请检查供电和服务器日志。",
	"topics have":             "个主题",
	"devices have":            "台设备",
	"all other nodes respond": "其他节点均有响应",
	"it cannot reach %s":      "无法访问 %s",
	"Node %s has no leader, so it acknowledges no messages (%s): check the network and the disks, and bring a quorum of voters back online.": "" +
		"节点 %s 找不到主节点，因此无法确认任何消息（%s）：请检查网络和磁盘，并让多数投票节点恢复在线。",
	"Node %s cannot write to the Raft log, so it acknowledges no messages: check the disks of the voters and the server log.": "" +
		"节点 %s 无法写入 Raft 日志，因此无法确认任何消息：请检查各投票节点的磁盘和服务器日志。",
	"Node %s is stopping because it cannot continue safely: %s.": "" +
		"节点 %s 因无法安全地继续而停止运行：%s。",
	"hours":   "小时",
	"days":    "天",
	"minutes": "分钟",
	"seconds": "秒",
	"This is a test, requested by %s: no action is needed.": "" +
		"这是 %s 发起的测试，无需处理。",
	"The nodes hold different data (detected by %s) and no quorum agrees, so no node is overwritten: start any voter that is down, take a backup on each node, and run mqcluster verify.": "" +
		"各节点的数据不一致（由 %s 发现），且没有多数节点彼此一致，因此不会覆盖任何节点：请启动已停止的投票节点，在每个节点上各做一次备份，然后运行 mqcluster verify。",
	"Node %s has stopped, because the cluster has lost the committed Raft log entries %d to %d. This happens when a voter is reverted to an older copy of its disk. The node may have the only copy of acknowledged messages: keep its data directory, and follow \"Recover lost entries\" in the manual.": "" +
		"节点 %s 已停止服务，因为集群丢失了已提交的 Raft 日志条目 %d 至 %d。投票节点的磁盘被回滚到旧副本时会出现这种情况。该节点可能保存着已确认消息的唯一副本：请保留其数据目录，并按手册中的“Recover lost entries”操作。",
	"A part of the Raft log of %s was damaged. It was no longer needed and is dropped automatically, but check the node's server log and its disk.": "" +
		"节点 %s 的部分 Raft 日志已损坏。这部分已不再需要，会被自动丢弃，但请检查该节点的服务器日志和磁盘。",
	"Node %s repeatedly fails to take a snapshot, so its Raft log keeps growing: %s. Check its disk, and restart the node if the cause is unclear.": "" +
		"节点 %s 多次生成快照失败，其 Raft 日志因此持续增长：%s。请检查其磁盘；如果原因不明，请重启该节点。",
	"its own snapshot and Raft log": "自身的快照和 Raft 日志",
	"its peers":                     "其他节点",
	"Node %s is being rebuilt from %s, because %s: keep the other nodes running. If its disk is too small for a second copy, move %s elsewhere.": "" +
		"节点 %s 正在从%s重建（原因：%s）：请保持其他节点运行。如果其磁盘放不下第二份数据，请将 %s 移到别处。",
	"Node %s was rebuilt from %s at %s (%s): check its disk and memory, then delete the old files in %s to clear this alarm.": "" +
		"节点 %[1]s 已于 %[3]s 从%[2]s重建（%[4]s）：请检查其磁盘和内存，然后删除 %[5]s 中的旧文件，此告警即恢复。",
	"Authentication backend %s cannot be used from %s: %s. Users with a cached password can log in until auth.sources.max_age has passed; all its other logins are refused. Fix the backend, then check it with mqcluster source test.": "" +
		"认证后端 %s 在节点 %s 上不可用：%s。在 auth.sources.max_age 到期之前，密码已缓存的用户仍可登录；该后端的其他登录都会被拒绝。修复后端之后，请用 mqcluster source test 验证。",
	"and both sides may be acknowledging messages": "两侧可能都在确认消息",
	"which therefore serves no clients":            "后者因此不再为客户端提供服务",
	"The cluster was recovered on node %[1]s without node %[2]s, %[3]s: choose one side. To keep the recovered cluster, back up this side if you need its data, stop all its nodes, empty their data directories and join them to node %[1]s. To keep this side, stop all nodes of the recovered cluster and run mqcluster leave %[1]s here.": "" +
		"集群已在节点 %[1]s 上恢复，但不包含节点 %[2]s，%[3]s：请选择保留其中一侧。要保留恢复后的集群，请按需备份本侧的数据，停止本侧所有节点，清空其数据目录，再将它们加入节点 %[1]s。要保留本侧，请停止恢复后集群的所有节点，并在本侧运行 mqcluster leave %[1]s。",
	"A node of another cluster (%s) answers at %s, the address of node %s: correct the address, or stop that cluster if it was created by mistake. Clients that connect to it do not see this cluster's data.": "" +
		"另一个集群（%s）的节点在 %s 上应答，而这是节点 %s 的地址：请更正该地址；如果那个集群是误建的，请将其停止。连接到它的客户端看不到本集群的数据。",
	"The nodes have different bootstrap secrets (%s): give every node the same bootstrap.secret_file. Until then, each of these secrets admits new nodes, and a node that loses its disk may be unable to rejoin.": "" +
		"各节点的引导密钥不同（%s）：请为所有节点提供相同的 bootstrap.secret_file。在此之前，其中任何一个密钥都能让新节点加入，而丢失磁盘的节点可能无法重新加入。",
	"share groups": "个共享订阅组",
	"devices":      "台设备",
	"addresses":    "个地址",
	"client IDs":   "个客户端 ID",
	"Share group %s has set aside %s: find out why, and then retry or discard (mqcluster share refused).": "" +
		"共享订阅组 %s 已搁置 %s：请查明原因后重试或丢弃（mqcluster share refused）。",
	"The backlog of %s without members is set aside, such as that of %s: " +
		"start the workers and then retry it (mqcluster share refused GROUP --retry), or discard it (--clear, or --clear --ended for all such groups).": "" +
		"%s已没有成员，其积压已被搁置，例如 %s：请启动工作进程后重试（mqcluster share refused GROUP --retry），或将其丢弃（--clear；--clear --ended 针对所有这样的组）。",
	"messages do not get through to %s (%s)": "消息无法送达 %s（%s）",
	"the workers of %s keep disconnecting while they process a message": "" +
		"%s的成员在处理消息时反复断开连接",
	"%s of %s not published (%s)": "%[2]s的 %[1]s未发布（%[3]s）",
	"%s dropped for %s (%s)":      "%[2]s的 %[1]s被丢弃（%[3]s）",
	"%s repeatedly connected and took over an existing connection, which happens when two devices share a client ID": "" +
		"%s 反复连接并接管已有的连接，这通常是因为两台设备使用了相同的客户端 ID",
	"%s is being refused, %s":             "%s正被拒绝（%s）",
	"%s are being refused, %s":            "%s正被拒绝（%s）",
	"%s%s.":                               "%s%s。",
	"%s":                                  "%s",
	": %s":                                "：%s",
	"%s Other causes keep out %d more%s.": "%s另有 %d 个因其他原因被拒绝%s。",
	"Remedy: %s (mqcluster problems).":    "处理建议：%s（mqcluster problems）。",
	"%s had no message for more than %s, in history %s: %s.": "消息历史 %[3]s 中有 %[1]s超过 %[2]s没有消息：%[4]s。",
	"Check their sources, or forget a retired topic (mqcluster history forget).": "" +
		"请检查其数据来源；已停用的主题可以移除（mqcluster history forget）。",
	", in the role %s":                        "角色 %s 中",
	"%s been offline for more than %s%s: %s.": "%[3]s有 %[1]s离线超过 %[2]s：%[4]s。",
	"Check power and network, or forget a retired device (mqcluster device forget).": "" +
		"请检查供电和网络；已停用的设备可以删除记录（mqcluster device forget）。",
	"Messages pile up for %s, cut off for several minutes: %s.": "%s已意外断开数分钟，消息正在堆积：%s。",
	"Restart the program, or end its session if it is no longer needed (mqcluster session end).": "" +
		"请重启该程序；如果不再需要，请结束其会话（mqcluster session end）。",
	"Node %s is low on memory: %s. On every node, %s is taken by %s. %s Otherwise add memory, or raise limits.memory.": "" +
		"节点 %[1]s 内存不足：%[2]s。每个节点都有 %[3]s 内存被以下会话占用：%[4]s。%[5]s否则请增加内存，或调高 limits.memory。",
	"Queued messages take %d%% of %s (%s)%s. When it is full, messages are dropped or refused.": "" +
		"排队的消息已占用%[2]s（%[3]s）的 %[1]d%%%[4]s。用满后，消息将被丢弃或拒绝。",
	", and will fill it in about %s":                      "，预计约 %s后用满",
	"queue.total_bytes":                                   "上限 queue.total_bytes",
	"queue.total_messages":                                "上限 queue.total_messages",
	"the room for the share groups of tenant %s":          "租户 %s 的共享订阅组可用空间",
	"the room for the park's connectors and share groups": "园区的连接器和共享订阅组可用空间",
	"%s for tenant %s":                                    "%s（仅限租户 %s）",
	"the quota of tenant %s":                              "租户 %s 的配额",
	"%s The backlog that grows, now %s, is that of %s.":   "%s正在增长的积压（现为 %s）属于：%s。",
	"%s The largest backlog, %s, is that of %s.":          "%s最大的积压（%s）属于：%s。",
	"%s A backlog of %s is shared by %s.":                 "%s一份积压（%s）同时属于 %s。",
	"%s: %s":                                              "%s：%s",
	"%s; and %d more":                                     "%s；另有 %d 个",
	"queues":                                              "个队列",
	"A message is stored once, so its space returns only when all the queues that hold it have read it or ended. " +
		"Before you end any, see which are still needed (%s).": "" +
		"每条消息只存储一份，只有持有它的所有队列都已读取或结束，空间才会释放。结束任何队列之前，请先确认哪些仍然需要（%s）。",
	"Find the largest queues, and end those that are not needed (mqcluster session list --sort bytes).": "" +
		"请找出最大的队列，并结束不再需要的会话（mqcluster session list --sort bytes）。",
	"connector %s":                           "连接器 %s",
	"share group %s":                         "共享订阅组 %s",
	"session %s":                             "%s 的会话",
	"sessions":                               "个会话",
	"the refused messages of connector %s":   "连接器 %s 被拒绝的消息",
	"the refused messages of share group %s": "共享订阅组 %s 被拒绝的消息",
	"Retry them, or discard them (mqcluster %s refused --clear %s).": "" +
		"请重试这些消息，或将其丢弃（mqcluster %s refused --clear %s）。",
	"Make it deliver (mqcluster connector show %s), or remove it with its messages (mqcluster connector remove --force %[1]s).": "" +
		"请恢复其投递（mqcluster connector show %s），或将其连同消息一起删除（mqcluster connector remove --force %[1]s）。",
	"Start its workers, or discard its messages (mqcluster share purge %s).": "" +
		"请启动其工作进程，或丢弃其消息（mqcluster share purge %s）。",
	"Speed up its workers, or add more (mqcluster share show %s).": "" +
		"请加快其工作进程，或增加工作进程（mqcluster share show %s）。",
	"Speed up its client, or discard its messages (mqcluster session purge %s).": "" +
		"请加快该客户端的处理，或丢弃其消息（mqcluster session purge %s）。",
	"Bring its client back, or end the session (mqcluster session end %s).": "" +
		"请让该客户端重新上线，或结束该会话（mqcluster session end %s）。",
	"See whether they are abandoned (mqcluster session list --state offline %s), and if so, end them (mqcluster session end %[1]s).": "" +
		"请确认这些会话是否已废弃（mqcluster session list --state offline %s），如是则将其结束（mqcluster session end %[1]s）。",
	"at least %s":                         "至少 %s",
	"%s of user %s":                       "用户 %[2]s 的 %[1]s",
	"%s, connected but behind":            "%s，在线但处理不及",
	"%s, offline since %s":                "%s，自 %s 起离线",
	"%s, all offline, the first since %s": "%s，均已离线，最早的自 %s 起",
	"The queue of %s has reached 80%% of its limit, at which the oldest messages are dropped: %s.": "" +
		"%s的队列已达到上限的 80%%，达到上限后最早的消息将被丢弃：%s。",
	"Find out why they are offline or slow, end an unused session, or raise queue.max_messages and queue.max_bytes.": "" +
		"请查明其离线或缓慢的原因、结束不再使用的会话，或提高 queue.max_messages 和 queue.max_bytes。",
	"%s will expire within 14 days, the first in %s: %s.": "%s将在 14 天内过期，最早的还剩 %s：%s。",
	"A client certificate has expired: %s.":               "1 张客户端证书已过期：%s。",
	"%s have expired or will expire within 14 days: %s.":  "%s已过期或将在 14 天内过期：%s。",
	"Install new certificates (mqcluster device list --state certificate-due).": "" +
		"请安装新证书（mqcluster device list --state certificate-due）。",
	"user %s":         "用户 %s",
	"%s of tenant %s": "租户 %[2]s 的 %[1]s",
	"%s on %s":        "%[2]s 使用 %[1]s",
	"%s; %s":          "%s；%s",
}
