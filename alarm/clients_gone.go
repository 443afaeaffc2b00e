package alarm

import (
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/moment"
)

const (
	// Most clients are gone if more than half of the usual number, and at least minGone, have been away for goneSteps polls.
	minGone   = 5
	goneSteps = int(time.Minute / PollInterval)
	// usualSteps is the period whose highest count the usual one does not exceed, and with which a loss is compared.
	usualSteps = int(time.Hour / PollInterval)
	// Clients are cut off together if 1/togetherDivisor of that count vanishes in one poll. Connections that time out end
	// at different times, so they are cut off together if less than 1/survivorDivisor is left when they have timed out.
	togetherDivisor = 10
	survivorDivisor = 4
	// acceptGoneAfter is the age at which the alarm ends if somebody has acknowledged or silenced it.
	acceptGoneAfter = 24 * time.Hour
)

// ClientLoss describes that most clients are gone.
type ClientLoss struct {
	Usual     int `json:"usual"`
	Connected int `json:"connected"`
}

// ClientCounts are the number of connected clients, and the results of fsm.Store.Departures and Timeouts.
type ClientCounts struct {
	Connected            int
	Departures, Timeouts int64
	LastQuiet            time.Duration
}

// ClientWatch follows on the leader how many clients should be connected. Clients that leave on purpose or one by one lower
// that number, and those that are cut off together do not. The zero value is ready.
type ClientWatch struct {
	usual, stepsGone int
	last             ClientCounts
	// history has the count of each of the last usualSteps polls, less the clients that have left on purpose since.
	history []int
}

// followCount updates the usual number for the change since the last poll.
func (w *ClientWatch) followCount(c ClientCounts) {
	lost := max(w.last.Connected-c.Connected, 0)
	left := min(lost, int(max(c.Departures-w.last.Departures, 0)))
	for i, count := range w.history {
		w.history[i] = max(count-left, min(count, c.Connected))
	}
	w.history = append(w.history[max(len(w.history)-usualSteps, 0):], c.Connected)
	highest := slices.Max(w.history)
	if cut := lost - left; cut >= minGone && togetherDivisor*cut >= highest {
		lost = left
	}
	if w.stepsGone == 0 {
		w.usual = min(w.usual-lost, highest)
	}
	// The count from the time when the last client that has timed out was still heard.
	before := w.history[max(len(w.history)-2-int(c.LastQuiet/PollInterval), 0)]
	if c.Timeouts > w.last.Timeouts && survivorDivisor*c.Connected < before && 2*(before-c.Connected) > highest {
		w.usual = max(w.usual, before)
	}
	w.usual, w.last = max(w.usual, c.Connected), c
}

// Poll takes the current counts, and returns the loss if there is one.
func (w *ClientWatch) Poll(c ClientCounts, options *logpb.AlarmOptions, records fsm.Alarms, now time.Time) *ClientLoss {
	active, clients := records.Active()[clientsGone], c.Connected
	if w.history == nil {
		w.usual, w.last = int(options.GetUsualClients()), c
		w.history = []int{w.usual}
	}
	w.followCount(c)
	if active != nil && now.Sub(moment.FromMillis(active.Since)) > acceptGoneAfter &&
		(active.AcknowledgedAt != 0 || isSilenced(&api.Alarm{Kind: clientsGone}, options, now)) {
		w.usual = clients
	}
	if 2*clients >= w.usual || w.usual-clients < minGone {
		w.stepsGone = 0
		return nil
	}
	if w.stepsGone++; w.stepsGone <= goneSteps && active == nil {
		return nil
	}
	return &ClientLoss{w.usual, clients}
}

// Unsaved returns the usual number of clients if it differs enough from the stored one to be worth a Raft log entry.
func (w *ClientWatch) Unsaved(options *logpb.AlarmOptions) (usual uint32, isDue bool) {
	stored := int(options.GetUsualClients())
	higher, lower := max(w.usual, stored), min(w.usual, stored)
	return uint32(w.usual), higher >= minGone && higher-lower > higher/4
}

func clientLossAlarms(loss *ClientLoss) []api.Alarm {
	if loss == nil {
		return nil
	}
	a := newAlarm(api.AlarmCritical, clientsGone, "", "", say("Only %d of about %d clients are connected, and the others have lost their connections and stay away: "+
		"check the load balancer, the firewall, DNS and the devices' network (mqcluster doctor --connect ADDRESS).", loss.Connected, loss.Usual))
	a.Count = loss.Usual - loss.Connected
	return []api.Alarm{a}
}
