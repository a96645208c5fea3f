//go:build !linux

package process

import "os/exec"

// killWithThread does nothing, because macOS has no signal for the death of a parent.
func killWithThread(*exec.Cmd) {}
