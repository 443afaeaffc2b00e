package alarm

// chinese maps every format of say, and every noun of plural, to its Simplified Chinese.
var chinese = map[string]string{
	"Node %s is no longer a member of the cluster: %s.": "" +
		"节点 %s 已不再是集群成员：%s。",
	"There is no leader, although a quorum of voters is reachable: an election is in progress, and no messages are acknowledged until it completes.": "" +
		"多数投票节点可以访问，但集群暂时没有主节点：选举正在进行，完成之前不会确认任何消息。",
	"There is no leader, so no messages are acknowledged. Bring a quorum of voters back online.": "" +
		"集群没有主节点，因此无法确认任何消息。请让多数投票节点恢复在线。",
	"The cluster has lost quorum, so no messages are acknowledged. Bring a failed voter back online.": "" +
		"集群已失去多数派，因此无法确认任何消息。请恢复一个发生故障的投票节点。",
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
	"Node %s is unreachable: check that its machine and its process are running.": "" +
		"节点 %s 无法访问：请检查其主机和进程是否正在运行。",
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
	"The certificate of %s expires in %s and has not been renewed: check the node's clock and that it can reach the leader.": "" +
		"节点 %s 的证书将在 %s后过期，且尚未续期：请检查该节点的时钟，以及它能否访问主节点。",
	"new clients and subscriptions are refused for the users that hold the most memory: %s": "" +
		"以下占用内存最多的用户，其新客户端和新订阅被拒绝：%s",
	"new clients are refused": "新的客户端被拒绝",
	"is closed":               "处于关闭状态",
	"is still using its previous configuration": "仍在使用之前的配置",
	"Listener %s of %s at %s %s since %s: %s. The node retries automatically.": "" +
		"节点 %[2]s 的监听器 %[1]s（%[3]s）自 %[5]s 起%[4]s：%[6]s。节点会自动重试。",
	"The disk of %s takes %v per synced write, which delays acknowledgements: check what else is using the disk, or give the node a faster one.": "" +
		"节点 %s 的磁盘每次同步写入耗时 %v，导致消息确认变慢：请检查是否有其他程序占用该磁盘，或更换更快的磁盘。",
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
	"The certificate of %q has expired, and %s will expire within 14 days: issue new ones.": "" +
		"%q 的证书已过期，另有 %s将在 14 天内过期：请签发新证书。",
	"others": "张证书",
	"%s will expire within 14 days, that of %q in %s: issue new ones.": "" +
		"%s将在 14 天内过期，其中 %q 的证书还剩 %s：请签发新证书。",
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
	"%s been offline for more than %s, in the role %s (%s): check power and network, or forget a retired device (mqcluster device forget).": "" +
		"角色 %[3]s 中有 %[1]s离线超过 %[2]s（%[4]s）：请检查供电和网络；已停用的设备可以删除记录（mqcluster device forget）。",
	"%s had no message for more than %s, in history %s (%s): check their sources, or forget a retired topic (mqcluster history forget).": "" +
		"消息历史 %[3]s 中有 %[1]s超过 %[2]s没有消息（%[4]s）：请检查其数据来源；已停用的主题可以移除（mqcluster history forget）。",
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
	"Authentication backend %s cannot be used from %s: %s. Known users can log in until auth.sources.max_age has passed; new users and new passwords are refused. Fix the backend, then check it with mqcluster source test.": "" +
		"认证后端 %s 在节点 %s 上不可用：%s。在 auth.sources.max_age 到期之前，已知用户仍可登录；新用户和新密码会被拒绝。修复后端之后，请用 mqcluster source test 验证。",
	"and both sides may be acknowledging messages": "两侧可能都在确认消息",
	"which therefore serves no clients":            "后者因此不再为客户端提供服务",
	"The cluster was recovered on node %[1]s without node %[2]s, %[3]s: choose one side. To keep the recovered cluster, back up this side if you need its data, stop all its nodes, empty their data directories and join them to node %[1]s. To keep this side, stop all nodes of the recovered cluster and run mqcluster leave %[1]s here.": "" +
		"集群已在节点 %[1]s 上恢复，但不包含节点 %[2]s，%[3]s：请选择保留其中一侧。要保留恢复后的集群，请按需备份本侧的数据，停止本侧所有节点，清空其数据目录，再将它们加入节点 %[1]s。要保留本侧，请停止恢复后集群的所有节点，并在本侧运行 mqcluster leave %[1]s。",
	"A node of another cluster (%.64q) answers at %s, the address of node %s: correct the address, or stop that cluster if it was created by mistake. Clients that connect to it do not see this cluster's data.": "" +
		"另一个集群（%.64q）的节点在 %s 上应答，而这是节点 %s 的地址：请更正该地址；如果那个集群是误建的，请将其停止。连接到它的客户端看不到本集群的数据。",
	"The nodes have different bootstrap secrets (%s): give every node the same bootstrap.secret_file. Until then, each of these secrets admits new nodes, and a node that loses its disk may be unable to rejoin.": "" +
		"各节点的引导密钥不同（%s）：请为所有节点提供相同的 bootstrap.secret_file。在此之前，其中任何一个密钥都能让新节点加入，而丢失磁盘的节点可能无法重新加入。",
	"%s. Remedy: %s (mqcluster problems).": "%s。处理建议：%s（mqcluster problems）。",
	"share groups":                         "个共享订阅组",
	"devices":                              "台设备",
	"addresses":                            "个地址",
	"%s dropped for %s: %s%s":              "%[2]s的 %[1]s被丢弃：%[3]s%[4]s",
	"%s%s repeatedly connected and took over an existing connection, which happens when two devices share a client ID": "" +
		"%s%s 反复连接并接管已有的连接，这通常是因为两台设备使用了相同的客户端 ID",
	"client IDs": "个客户端 ID",
	"%s%s":       "%s%s",
	"Share group %q has set aside %s on which its workers keep failing: inspect, and then retry or discard (mqcluster share refused).": "" +
		"共享订阅组 %q 已搁置 %s，因为成员处理它们时反复失败：请查看后重试或丢弃（mqcluster share refused）。",
	"the workers of %s keep disconnecting while they process a message%s": "%s的成员在处理消息时反复断开连接%s",

	"%s is being refused, %s%s":  "%s正被拒绝：%s%s",
	"%s are being refused, %s%s": "%s正被拒绝：%s%s",
}

// chineseCauses has the Simplified Chinese of the causes of problems.Explain, and of the usual
// reasons for which a TLS handshake fails.
var chineseCauses = map[string]string{ //nolint:gosec // translations, not credentials
	"a delayed message has an invalid delay or no topic":               "延迟消息的延迟时间无效或缺少主题",
	"$delayed is not available until every node is upgraded":           "所有节点升级之后才能使用 $delayed",
	"limit of delayed messages reached":                                "延迟消息已达到上限",
	"a delayed message was overdue by more than delayed.max_late":      "延迟消息的逾期时间超过了 delayed.max_late",
	"the publisher of a delayed message lost access before it was due": "延迟消息到期前，其发布者已失去权限",

	"workers disconnect while they process a message, which is tried again later": "成员在处理消息时断开连接，该消息稍后会重试",
	"a message on which workers keep failing was set aside":                       "成员反复处理失败的消息已被搁置",
	"a worker has not acknowledged some messages, which wait until it reconnects": "成员未确认部分消息，这些消息要等到它重新连接",
	"disconnected a worker whose window is full of unacknowledged messages":       "成员的窗口被未确认的消息占满，已断开其连接",
	"invalid topic alias": "主题别名无效",

	"wrong tenant":                "租户不匹配",
	"the tenant is suspended":     "租户已暂停",
	"a tenant's quota is used up": "租户的配额已用尽",
	"throttled, because its tenant is filling a queue or history that others share": "因所属租户正在占满共用的队列或消息历史而被限速",

	"wrong password": "密码错误",
	"the authentication backend rejected the password or the account":           "认证后端拒绝了该密码或账号",
	"the password was not tried, to protect the directory account from lockout": "为避免目录账号被锁定，未尝试该密码",
	"the user name does not match the certificate":                              "用户名与证书不符",
	"the user has expired":                  "用户已过期",
	"unknown user":                          "用户不存在",
	"no user name and password":             "未提供用户名和密码",
	"the credentials are not valid":         "凭据无效",
	"certificate enrolment failed":          "证书注册失败",
	"the credentials cannot be verified":    "无法验证凭据",
	"the user is disabled":                  "用户已禁用",
	"too many logins failed":                "登录失败次数过多",
	"too many concurrent logins":            "并发登录过多",
	"the client ID belongs to another user": "该客户端 ID 属于其他用户",
	"banned":                                "已被封禁",
	"banned automatically, and rate-limited while a node is busy":                  "已被自动封禁，节点繁忙时还会被限速",
	"banned automatically for connecting too often":                                "因连接过于频繁被自动封禁",
	"the TLS handshake failed":                                                     "TLS 握手失败",
	"closed the connection before identifying itself":                              "在表明身份之前关闭了连接",
	"wrong WebSocket path":                                                         "WebSocket 路径错误",
	"WebSocket origin not allowed":                                                 "WebSocket 来源不被允许",
	"wrong WebSocket subprotocol":                                                  "WebSocket 子协议错误",
	"not a WebSocket request":                                                      "不是 WebSocket 请求",
	"no PROXY header from a load balancer":                                         "负载均衡器未发送 PROXY 头",
	"two devices share a client ID":                                                "两台设备使用了相同的客户端 ID",
	"packet exceeds the size limit":                                                "报文超过大小限制",
	"CONNECT packet too large":                                                     "CONNECT 报文过大",
	"not authorised to publish":                                                    "没有发布权限",
	"not authorised to subscribe":                                                  "没有订阅权限",
	"not authorised to join the group of a shared subscription":                    "无权加入共享订阅的组",
	"not authorised to publish its last will":                                      "没有发布遗嘱消息的权限",
	"reserved topic":                                                               "该主题由服务器保留",
	"invalid $history filter":                                                      "$history 过滤器无效",
	"no history records the topics of a $history filter":                           "$history 过滤器中的主题没有被记录",
	"$history is not available until every node is upgraded":                       "所有节点升级完成之前无法使用 $history",
	"the start of a $history subscription could not be found":                      "找不到 $history 订阅的起点",
	"limit of 100 $history subscriptions per session reached":                      "已达到每个会话 100 个 $history 订阅的上限",
	"too many topic levels":                                                        "主题层级过多",
	"queue full, oldest messages dropped":                                          "队列已满，最早的消息被丢弃",
	"messages of a share group deleted with a subscription or session":             "共享订阅组的消息随订阅或会话一起被删除",
	"backlog of a share group full, oldest messages dropped":                       "共享订阅组的积压已满，最早的消息被丢弃",
	"cluster-wide queue limit reached, oldest messages dropped":                    "已达到集群的队列总上限，最早的消息被丢弃",
	"slow consumer, messages dropped":                                              "订阅端消费过慢，消息被丢弃",
	"QoS 0 messages dropped when the link to another node broke":                   "与其他节点的链路中断时，QoS 0 消息被丢弃",
	"QoS 0 messages dropped while being forwarded to another node":                 "QoS 0 消息在转发到其他节点时被丢弃",
	"sent one copy for several subscription identifiers, which Node-RED discards":  "多个订阅标识符合用一份消息，Node-RED 会丢弃这样的消息",
	"QoS 0 messages dropped because they arrived out of order":                     "QoS 0 消息因乱序到达被丢弃",
	"disconnected for holding the largest share of a full backlog":                 "积压已满，该客户端占用最多，已被断开",
	"stopped reading, disconnected":                                                "客户端停止读取，已被断开",
	"the node is low on memory":                                                    "节点内存不足",
	"the listener's connection rate limit was exceeded":                            "超过监听器的连接速率限制",
	"connection limit reached":                                                     "已达到连接数上限",
	"the node's open file limit is reached":                                        "节点已达到打开文件数上限",
	"the machine's open file limit is reached":                                     "机器已达到打开文件数上限",
	"too many unauthenticated connections":                                         "未认证的连接过多",
	"disconnected for exceeding the Receive Maximum with QoS 2 messages in flight": "飞行中的 QoS 2 消息超过 Receive Maximum，已被断开",
	"delayed by other unauthenticated connections":                                 "因其他未认证的连接而延迟",
	"delayed by other TLS handshakes":                                              "因其他 TLS 握手而延迟",
	"delayed because clients connect faster than the cluster can record them":      "因客户端连接的速度超过集群的记录速度而延迟",
	"limit of user connections reached":                                            "已达到用户的连接数上限",
	"limit of subscriptions reached":                                               "已达到订阅数上限",
	"limit of shared groups reached":                                               "已达到共享订阅组数上限",
	"throttled for exceeding its rate limit":                                       "超过速率限制，已被限速",
	"the node was not serving clients at the time":                                 "节点当时未提供服务",
	"timed out waiting for data from the client":                                   "等待客户端数据超时",
	"protocol violation":                                                           "违反协议",
	"the connection was lost":                                                      "连接中断",
	"audit records are not reaching the syslog daemon":                             "审计记录未送达 syslog 守护进程",
	"no password":                                                            "未提供密码",
	"plain text on a TLS port":                                               "在 TLS 端口上收到明文",
	"the peer rejected our certificate":                                      "对端拒绝了服务器的证书",
	"the peer does not trust the issuer of our certificate":                  "对端不信任服务器证书的签发者",
	"the peer reports that our certificate has expired":                      "对端报告服务器的证书已过期",
	"client sent no certificate, or has none from a CA that is trusted here": "客户端未发送证书，或其证书不是由受信任的 CA 签发的",
	"no TLS protocol version in common":                                      "没有双方都支持的 TLS 版本",
	"no cipher in common with the peer":                                      "没有双方都支持的密码套件",
}
