package installer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/escape"
)

// An apply answers for the alarms about what it configures. Others, such as that of a device which happens to go offline
// meanwhile, are only printed.
var (
	// configurationAlarms mean that the variables are not in effect, so they fail every apply.
	configurationAlarms = []string{"apply_failed", "apply_differs", "config_changed", "listener_closed", "certificate_rejected"}
	// outsideAlarms can also come from another machine, so they fail only the apply during which they begin.
	outsideAlarms = []string{
		"alarm_webhook_failed", "audit_lost", "backup_failed", "backup_incomplete", "ca_key_missing", "clients_gone",
		"connector_waiting", "endpoint_conflict", "endpoint_no_holder", "endpoint_no_standby",
		"link_broken", "no_service", "refusing_publishes", "source_down",
	}
)

const (
	// alarmDelay lets the nodes, which poll their files, notice the last change.
	alarmDelay = 3 * time.Second
	// alarmTimeout outlasts the longest pause between two attempts of the leader to apply apply.file.
	alarmTimeout = 45 * time.Second
)

// excusedAlarms returns the kinds of outsideAlarms that are active before the apply, or that the operator expects.
func (s *survey) excusedAlarms() []string {
	var active []api.Alarm
	if cluster := s.cluster(); cluster != nil {
		active = cluster.Alarms
	}
	return slices.DeleteFunc(slices.Clone(outsideAlarms), func(kind string) bool {
		expected := s.AllowLockout && kind == "clients_gone"
		return !expected && !slices.ContainsFunc(active, func(a api.Alarm) bool { return a.Kind == kind })
	})
}

// causedAlarms returns the alarms that fail an apply. It could do nothing about those of a node that is down.
func causedAlarms(status *api.Status, excused []string) (all error) {
	for _, a := range status.Alarms {
		if m := findMember(status, a.Node); a.Clearing || m != nil && !m.Up || slices.Contains(excused, a.Kind) {
			continue
		}
		if slices.Contains(configurationAlarms, a.Kind) || slices.Contains(outsideAlarms, a.Kind) {
			all = errors.Join(all, fmt.Errorf("the apply ends with the alarm %s: %s", a.Kind, escape.Line(a.Text)))
		}
	}
	return all
}

// checkAlarms returns an error if the apply has caused an alarm that does not end by itself.
func (h *host) checkAlarms(ctx context.Context, excused []string) error {
	time.Sleep(alarmDelay)
	return await(ctx, h.progress, alarmTimeout, func() error {
		status, err := h.status(ctx)
		return errors.Join(err, causedAlarms(&status, excused))
	})
}
