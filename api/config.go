package api

import "time"

// ConfigRequest asks a node to read its configuration again. By default, it reads its own file.
type ConfigRequest struct {
	File string `json:"file,omitempty"` // the path of another file; paths in it are relative to its directory on the node
	Text []byte `json:"text,omitempty"` // the content of that file
}

// ConfigResult lists the changes that a reload has made, or would make.
type ConfigResult struct {
	File     string         `json:"file"`     // the file that was read; empty if the node has none
	Changes  []ConfigChange `json:"changes"`  // the keys and listeners that differ
	Warnings []string       `json:"warnings"` // parts of the configuration that are likely to be mistakes
	InForce  []byte         `json:"in_force"` // the whole configuration in effect before the request, in YAML

	Devices LockoutReport `json:"devices,omitzero"` // whether the devices can still log in
}

// ConfigChange is a key or a listener that differs from the configuration in effect.
type ConfigChange struct {
	Key      string `json:"key"`                // the configuration key
	Listener string `json:"listener,omitempty"` // the name of the listener, if the change concerns one
	Old      string `json:"old"`                // the value in effect before
	New      string `json:"new"`                // the new value
	Restart  bool   `json:"restart"`            // the old value stays in effect until the node is restarted
	Effect   string `json:"effect"`             // what the change does, in words
	Clients  int    `json:"clients"`            // the number of clients that the change disconnects
	Problem  string `json:"problem,omitempty"`  // why a listener cannot be opened; the node keeps trying
}

// ClosedListener is a listener that could not be opened with its current configuration.
type ClosedListener struct {
	Name    string    `json:"name"`    // the name of the listener
	Address string    `json:"address"` // its configured address
	Open    bool      `json:"open"`    // it is still open with its previous configuration
	Problem string    `json:"problem"` // why it cannot be opened
	Since   time.Time `json:"since"`   // when the problem began
	Coded
}
