// Package routes tests how topic filters reach other nodes. It joins the forwarder and memberlist gossip as a node does, but
// without Raft and TLS, so that a test can switch off, delay or lose what each of them sends.
package routes
