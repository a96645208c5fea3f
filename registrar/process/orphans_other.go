//go:build !linux

package process

import "errors"

// canKillOrphans tells whether [killOnExit] works on this system.
const canKillOrphans = false

func killOnExit(int) (killNow func(), err error) { return nil, errors.ErrUnsupported }
