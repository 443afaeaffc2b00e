package app

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

// SignalContext returns a context that the first SIGINT or SIGTERM cancels, and a function that stops
// handling them. A second signal exits the process immediately.
func SignalContext() (context.Context, func()) {
	ctx, cancel := context.WithCancel(context.Background())
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		select {
		case <-signals:
			cancel()
		case <-ctx.Done():
			return
		}
		if _, again := <-signals; again {
			fmt.Fprintln(os.Stderr, "mqcluster: received a second signal, exiting immediately")
			os.Exit(1)
		}
	}()
	return ctx, func() {
		cancel()
		signal.Stop(signals)
		close(signals)
		<-ended
	}
}

// notifyHangups is App.NotifyReload for a real process.
func notifyHangups(c chan<- os.Signal) (stop func()) {
	signal.Notify(c, syscall.SIGHUP)
	return func() { signal.Stop(c) }
}
