package wakeup

// Signal wakes the receiver of c, a channel of capacity 1, without blocking. Signals that arrive before the
// receiver has taken the last one count as one.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
