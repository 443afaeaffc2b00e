// Command fleet runs what the cluster exists for on one machine: three real nodes
// behind HAProxy, and a fleet of clients with certificates and passwords of their
// own (sensors that publish, devices that wait for commands, dashboards that watch
// an area each) in several generator processes. It kills the leader, starts it
// again, has a third of the clients reconnect at once, several times, accounts for
// every message from its payload, and prints a verdict for each check. It exits with 1 if a
// message is lost, misrouted or out of order, or if a client does not come back. Latency
// depends on the machine and is only reported.
//
// Nodes, balancers and generators share the machine's processors, so what a generator
// computes is taken from the nodes and measured as if it were their doing. Those that storm
// are for that reason in processes of their own. Below 30,000 clients these get a processor only
// when nobody else wants it, from the first storm on. A generator begins no more handshakes than it
// takes for the balancers to have enough of them, and collects no garbage while it publishes.
//
// It knows the program only by its verbs and its ports, as an operator does.
package main
