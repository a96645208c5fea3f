//go:build !linux

package sockets

import (
	"errors"
	"net"
)

// PeerUser returns [errors.ErrUnsupported], because only Linux tells who owns a TCP socket.
func PeerUser(*net.TCPConn) (uid int, err error) { return 0, errors.ErrUnsupported }

// CheckPeerUser returns [errors.ErrUnsupported].
func CheckPeerUser(*net.TCPListener) error { return errors.ErrUnsupported }

// HoldCloses returns [errors.ErrUnsupported].
func HoldCloses(*net.TCPListener) error { return errors.ErrUnsupported }

// ReleaseClose does nothing.
func ReleaseClose(*net.TCPConn) error { return nil }

func dumpListening(func(Socket, int)) error { return errors.ErrUnsupported }
