// Package iolock provides a mutex for critical sections that wait for the network, the Raft log or the clock.
//
// Under testing/synctest, a goroutine that waits for a sync.Mutex keeps virtual time from advancing, so a holder
// that needs time to pass would never release it. A goroutine that waits for this one lets time advance.
package iolock

import "sync"

// Mutex is like sync.Mutex. Its waiters get it in the order in which they came.
type Mutex struct {
	once sync.Once
	held chan struct{} // has a value while the mutex is locked
}

func (m *Mutex) channel() chan struct{} {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	return m.held
}

// Lock blocks until the mutex is free, and locks it.
func (m *Mutex) Lock() { m.channel() <- struct{}{} }

// Unlock unlocks the mutex. It panics if the mutex is not locked.
func (m *Mutex) Unlock() {
	select {
	case <-m.channel():
	default:
		panic("iolock: unlock of an unlocked mutex")
	}
}
