//go:build !linux

package main

// prepareForCrash does nothing, because only systemd needs it.
func prepareForCrash() {}
