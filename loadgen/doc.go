// Package loadgen is a load generator for MQTT brokers. Every message carries its publisher, sequence number and
// send time, so lost, duplicated and reordered messages are counted exactly. The package also reads the CPU
// time of the broker's processes from /proc, because CPU time per delivered message varies less than rates
// do.
//
// It works with any broker, and has its own MQTT encoder and decoder, so that it cannot share a bug with the
// broker's. It is not a conformance test: it assumes that packets are well formed, and a client that loses
// its connection does not reconnect. Only connection attempts that an overloaded broker refuses are retried.
package loadgen
