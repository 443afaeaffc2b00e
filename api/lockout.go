package api

import (
	"fmt"
	"strings"
)

// ProfileRequest asks how the connected and recently seen devices get in.
type ProfileRequest struct {
	Networks []string `json:"networks,omitempty"` // networks in CIDR notation whose devices get groups of their own
}

// DeviceCount counts devices, and names some.
type DeviceCount struct {
	Devices   int      `json:"devices"`   // the number of devices
	Connected int      `json:"connected"` // how many of them are connected
	Examples  []string `json:"examples"`  // the first three client IDs; $user/NAME stands for a user's clients without one
}

// DeviceGroup is a set of devices that connect and log in to one node in the same way.
type DeviceGroup struct {
	DeviceCount
	Node    string `json:"node"`
	Address string `json:"address"` // the network address of one of them
	// How they connect, in an encoding that only mqcluster reads; absent if that was not recorded.
	Profile        []byte `json:"profile,omitempty"`
	Listener       string `json:"listener,omitempty"`        // without a profile: the name of their listener, if it is known
	Anonymous      bool   `json:"anonymous,omitempty"`       // without a profile: they have no user name
	HasCertificate bool   `json:"has_certificate,omitempty"` // without a profile: they are known to have a certificate
	UnknownUser    bool   `json:"unknown_user,omitempty"`    // the cluster does not store their users
}

// LockoutReport says whether the connected and recently seen devices could log in to a node with a new configuration.
type LockoutReport struct {
	Checked    int       `json:"checked"`         // the number of devices that were checked
	Unrecorded int       `json:"unrecorded"`      // how many of them were judged by the old configuration, for lack of a record
	Lockouts   []Lockout `json:"lockouts"`        // the devices that the change locks out, by reason
	Existing   []Lockout `json:"existing"`        // those that are locked out with or without it, as after a file was replaced
	Error      string    `json:"error,omitempty"` // why the devices could not be checked
}

// Lockout is a set of devices that cannot log in for one reason.
type Lockout struct {
	DeviceCount
	Kind      string `json:"kind"`                // one of: listener, proxy, tls, server_name, server_ca, client_certificate, login or limit
	Reason    string `json:"reason"`              // the reason in words
	Uncertain bool   `json:"uncertain,omitempty"` // it depends on something that the cluster does not know of the devices
}

// String describes the lockout in one sentence.
func (l Lockout) String() string {
	noun, verb := "devices", "would"
	if l.Devices == 1 {
		noun = "device"
	}
	if l.Uncertain {
		verb = "may"
	}
	examples := make([]string, len(l.Examples))
	for i, client := range l.Examples {
		examples[i] = fmt.Sprintf("%.80q", client)
	}
	return fmt.Sprintf("%d %s (%d connected), such as %s, %s be locked out: %s", l.Devices, noun, l.Connected, strings.Join(examples, ", "), verb, l.Reason)
}
