package installer

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/mqcluster/mqcluster/internal/floating"
)

const (
	keepalivedDropIn = "/etc/systemd/system/keepalived.service.d/mqcluster.conf"
	haproxyDropIn    = "/etc/systemd/system/haproxy.service.d/mqcluster.conf"
)

// recordScript writes the files that package floating reads.
const recordScript = `# usage: SUBJECT EVENT, or the arguments of keepalived's notify
[ "$1" != INSTANCE ] || set -- keepalived "$3"
umask 022
mkdir -p ` + floating.RunDir + ` && cd ` + floating.RunDir + ` || exit
(umask 077; : >>lock) && exec 9>lock && flock 9 || exit
read -r now _ </proc/uptime
# keepalived does not wait for this script, so the call for a later event may have overtaken this one.
[ -s "$1" ] && read -r _ at pid <"$1" && ((pid > $$ && pid - $$ < 1000 && ${now%.*} - ${at%.*} < 10)) && exit
echo "$2 $now $$" >"$1.new" && mv "$1.new" "$1"
`

// keepalivedUnit takes the record script, the host's own address, the floating address and its interface.
const keepalivedUnit = `[Unit]
# At a shutdown, the address moves before HAProxy closes its connections.
After=haproxy.service
StartLimitIntervalSec=0

[Service]
Restart=always
RestartSec=1s
ExecStartPre=-%[1]s keepalived FAULT
# keepalived never leaves FAULT if it starts before the host has its address. After a timeout, the wait begins again.
ExecStartPre=/bin/sh -c 'until ip -o address show to %[2]s | grep -q . && ip link show %[4]s >/dev/null 2>&1; do sleep 1; done'
ExecStopPost=-%[1]s keepalived STOP
# A killed keepalived leaves the address behind.
ExecStopPost=-/bin/sh -c 'ip address flush to %[3]s/32'
`

// dropIns returns the additions to the distribution's units.
func (e *endpoint) dropIns(p platform) []file {
	const header = "# " + endpointComment + "\n"
	return []file{
		{keepalivedDropIn, header + fmt.Sprintf(keepalivedUnit, floating.RecordScript, e.own.addr, e.address, p.floatingInterface), 0o644},
		{haproxyDropIn, header + "[Service]\nRestart=always\nExecStartPre=-" + floating.RecordScript + " haproxy START\n", 0o644},
	}
}

func record(ctx context.Context, args ...string) error {
	_, err := run(ctx, append([]string{floating.RecordScript}, args...)...)
	return err
}

// checkState returns an error unless keepalived holds the address, or could take it.
func (e *endpoint) checkState(ctx context.Context) error {
	r := floating.Local().Read(ctx, e.meshAddress)
	if r.State == floating.Master && r.Holds || r.State == floating.Backup && !r.Holds {
		return nil
	}
	return fmt.Errorf("this host cannot take %s, because keepalived is in the state %s: check the host's network links", e.address, r.State)
}

// resetKeepalived stops a keepalived that is in no useful state, and removes an address that it has left behind.
func (e *endpoint) resetKeepalived(ctx context.Context) error {
	if isActive(ctx, "keepalived") {
		// The record follows a change of state by a moment.
		if await(ctx, io.Discard, 2*pollInterval, func() error { return e.checkState(ctx) }) == nil {
			return nil
		}
	}
	stopErr := systemctl(ctx, "stop", "keepalived")
	_, err := run(ctx, "ip", "address", "flush", "to", e.address.String()+"/32")
	return errors.Join(stopErr, err)
}
