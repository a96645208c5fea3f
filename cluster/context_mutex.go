package cluster

import "context"

// contextMutex is a mutex that is held while other nodes answer, so a goroutine can give up waiting for it. Its capacity is 1.
type contextMutex chan struct{}

// lock returns false if ctx ends first.
func (m contextMutex) lock(ctx context.Context) bool {
	select {
	case m <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (m contextMutex) unlock() { <-m }
