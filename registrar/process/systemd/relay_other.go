//go:build !linux

package systemd

import "errors"

// Start returns [errors.ErrUnsupported], because systemd runs only on Linux.
func (Relay) Start() (socket string, stop func(), err error) { return "", nil, errors.ErrUnsupported }
