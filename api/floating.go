package api

// FloatingAddress is the address for clients that the nodes' hosts share. A host is named by the ID of its node.
type FloatingAddress struct {
	Address string `json:"address"` // the floating IP address
	// Some host has the address. While several nodes are down, it may be unknown which.
	Held     bool           `json:"held"`
	Holders  []string       `json:"holders"`  // the hosts that have the address, normally one
	Standbys []string       `json:"standbys"` // the hosts that could take it
	Hosts    []FloatingHost `json:"hosts"`    // all hosts that share it
}

// FloatingHost is a host that shares the floating address.
type FloatingHost struct {
	Node string `json:"node"` // the ID of its node
	// One of: holder, standby, fault (its network or its HAProxy does not work yet), stopped (keepalived does not run),
	// installing, outdated (its installed files report no state) or unknown (its node does not respond).
	State string `json:"state"`
}

// The states of a FloatingHost.
const (
	HostHolder     = "holder"
	HostStandby    = "standby"
	HostFault      = "fault"
	HostStopped    = "stopped"
	HostInstalling = "installing"
	HostOutdated   = "outdated"
	HostUnknown    = "unknown"
)
