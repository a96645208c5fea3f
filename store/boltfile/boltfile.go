// Package boltfile safely opens bbolt files that may be corrupted.
//
// bbolt checksums only its two meta pages. Given a corrupted file, it may read past the end of the
// file, exhaust memory, or overwrite pages that are in use. [File] validates the file's structure
// before bbolt uses it, and [WithRecover] converts any remaining panics and memory faults into
// errors.
//
// Keys and values are not validated, so callers must add their own checksums.
//
// This package is part of the Muster server. It is not a stable API.
package boltfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime/debug"

	"golang.org/x/sys/unix"
)

// ErrInUse means that the file is already open, in this or another process.
var ErrInUse = errors.New("in use by another process")

// CorruptError means that the content of a file can't be what was written.
type CorruptError struct{ reason string }

func (e *CorruptError) Error() string { return e.reason }

// File opens a file for bbolt:
//
//	var file boltfile.File
//	db, err := bbolt.Open(path, 0o600, &bbolt.Options{OpenFile: file.Open})
//
// A File must not be used concurrently.
type File struct {
	file    *os.File
	created bool
}

// Open opens and locks a file and checks its structure. It returns [ErrInUse] if the file is
// locked, a [CorruptError] if the structure is corrupted, or an error of the file system.
//
// bbolt locks the same open file again, which succeeds.
func (f *File) Open(path string, flag int, mode os.FileMode) (*os.File, error) {
	file, err := os.OpenFile(path, flag, mode)
	if err != nil {
		return nil, err
	}
	f.file = file

	switch err := unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB); {
	case errors.Is(err, unix.EWOULDBLOCK):
		return nil, ErrInUse
	case err != nil:
		return nil, &fs.PathError{Op: "lock", Path: path, Err: err}
	}

	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	f.created = info.Size() == 0
	if f.created {
		return file, nil
	}
	return file, checkFile(file, info.Size())
}

// Created reports whether the file was missing or empty when it was opened.
func (f *File) Created() bool { return f.created }

// RemoveIfCreated removes a new file that could not be initialized, for example on a full disk.
// Otherwise the file would look corrupted at the next start.
func (f *File) RemoveIfCreated() {
	if f.created {
		_ = os.Remove(f.file.Name()) // The caller reports the first error.
	}
}

// Release unlocks and closes the file. Call it if bbolt could not open the file or has panicked.
// Otherwise close bbolt.
func (f *File) Release() {
	if f.file != nil {
		_ = unix.Flock(int(f.file.Fd()), unix.LOCK_UN) // Closing alone does not unlock it while bbolt has it mapped.
		_ = f.file.Close()                             // bbolt may have closed it already.
	}
}

// WithRecover calls f, which uses bbolt. It returns a [CorruptError] if f panics or can't read the
// memory into which the file is mapped. After a panic in a write, bbolt may hold its locks forever:
// do not use it again, not even to close it.
func WithRecover(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // only for this goroutine
	defer func() {
		switch reason := recover().(type) {
		case nil:
		case interface{ Addr() uintptr }:
			err = &CorruptError{"part of the file is unreadable: the disk failed or the file was truncated while open"}
		default:
			err = &CorruptError{fmt.Sprint(reason)}
		}
	}()
	return f()
}
