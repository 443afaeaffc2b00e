// Package messaging tests how messages reach clients: QoS, sessions, last wills, retained messages, worker pools and
// connectors.
package messaging
