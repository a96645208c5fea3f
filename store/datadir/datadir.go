// Package datadir manages the data directory of a node: its lock, and the quarantine for files that can't be used.
//
// This package is part of the Muster server. It is not a stable API.
package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// ErrInUse means that another process uses the directory.
var ErrInUse = errors.New("in use by another muster")

const (
	lockName       = "lock" // holds the ID of the process that has locked it
	quarantineName = "quarantine"
)

// Dir is a data directory that this process has locked.
type Dir struct {
	path string
	lock *os.File
}

// BecomeOwner makes a process of root continue as the owner of the data directory. Otherwise the owner, who usually
// runs the node, could not read the files that the process creates. If the directory does not exist, it gets the owner
// of its parent. If it belongs to root and others may write there, as in volumes of containers, the owner of its files
// counts.
//
// Root may lack the capability to change its user. It then stays root, unless the files are private to another user, or
// that user has put a symbolic link there, through which root would overwrite any file.
//
// Only the effective user and group of the process change. Call it before other goroutines depend on them.
func BecomeOwner(path string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	var owner, lock unix.Stat_t
	_ = unix.Lstat(filepath.Join(path, lockName), &lock) // Without the file, lock.Uid stays 0.
	existing := path
	err := unix.Stat(existing, &owner)
	for errors.Is(err, fs.ErrNotExist) && existing != filepath.Dir(existing) {
		existing = filepath.Dir(existing)
		err = unix.Stat(existing, &owner)
	}
	if err != nil {
		return accessError(&fs.PathError{Op: "stat", Path: existing, Err: err})
	}
	if owner.Uid == 0 && owner.Mode&(unix.S_IWGRP|unix.S_IWOTH) != 0 {
		owner = lock
	}
	if owner.Uid == 0 {
		return nil
	}
	// The group comes first, because only root may change it. The owner can read new files with any group.
	group := os.Getegid()
	_ = syscall.Setegid(int(owner.Gid))
	if err = syscall.Seteuid(int(owner.Uid)); err == nil {
		return nil
	}
	_ = syscall.Setegid(group)
	if (lock.Uid != 0 && lock.Mode&unix.S_IWGRP == 0) || hasLinks(path) {
		return fmt.Errorf("continue as the owner of the files in %s: %w; start muster as user %d, or with the capability CAP_SETUID",
			path, err, owner.Uid)
	}
	return nil
}

// hasLinks reports whether there is a symbolic link in a directory or below it.
func hasLinks(dir string) bool {
	entries, _ := os.ReadDir(dir) // What root can't read, it can't follow.
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return e.Type()&fs.ModeSymlink != 0 || (e.IsDir() && hasLinks(filepath.Join(dir, e.Name())))
	})
}

// Open locks the data directory and creates it if it is missing. It returns [ErrInUse] if another process has locked
// it. The lock ends with the process.
func Open(path string) (*Dir, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("create the data directory: %w", err)
	}
	if _, err := os.ReadDir(path); err != nil {
		return nil, accessError(err)
	}
	lock, err := os.OpenFile(filepath.Join(path, lockName), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, accessError(err)
	}
	if err := acquire(lock, path); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return &Dir{path: path, lock: lock}, nil
}

func acquire(lock *os.File, path string) error {
	switch err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); {
	case errors.Is(err, unix.EWOULDBLOCK):
		holder := ""
		if pid, err := io.ReadAll(io.LimitReader(lock, 20)); err == nil && len(pid) > 0 {
			holder = fmt.Sprintf(" (process %s)", strings.TrimSpace(string(pid)))
		}
		return fmt.Errorf("the data directory %s is %w%s: stop that process, or choose another directory",
			path, ErrInUse, holder)
	case err != nil:
		return accessError(&fs.PathError{Op: "lock", Path: lock.Name(), Err: err})
	}
	err := lock.Truncate(0)
	if err == nil {
		_, err = fmt.Fprintf(lock, "%d\n", os.Getpid())
	}
	if err != nil {
		return accessError(err)
	}
	return nil
}

func accessError(err error) error {
	return fmt.Errorf("access the data directory: %w; muster runs as user %d and needs to read and write there",
		err, os.Geteuid())
}

// Exposed returns the mode of the directory, and whether other users have access.
func (d *Dir) Exposed() (mode fs.FileMode, exposed bool, err error) {
	info, err := os.Stat(d.path)
	if err != nil {
		return 0, false, accessError(err)
	}
	mode = info.Mode().Perm()
	return mode, mode&0o077 != 0, nil
}

// Close unlocks the directory. All files in it must be closed.
func (d *Dir) Close() error { return d.lock.Close() }

// Quarantine moves a file or directory of the data directory dir to its quarantine, and adds the time to its name. It
// returns the new path. Muster never reads the quarantine. Operators can inspect and delete its content.
func Quarantine(dir, path string) (moved string, err error) {
	quarantine := filepath.Join(dir, quarantineName)
	if err := os.MkdirAll(quarantine, 0o700); err != nil {
		return "", fmt.Errorf("create the quarantine: %w", err)
	}
	moved = filepath.Join(quarantine, filepath.Base(path)+"-"+time.Now().UTC().Format("20060102T150405.000000000Z"))
	if err := os.Rename(path, moved); err != nil {
		return "", fmt.Errorf("move to the quarantine: %w", err)
	}
	return moved, errors.Join(Sync(quarantine), Sync(filepath.Dir(path)), Sync(dir))
}

// WriteFile replaces the content of a file. After a crash, the file has either the old or the new content.
func WriteFile(path string, content []byte) error {
	f, err := os.OpenFile(path+".new", os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return Rename(path+".new", path)
}

// Rename renames a file within its directory, durably.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return Sync(filepath.Dir(to))
}

// Sync makes the content of a file durable, or the entries of a directory after a file in it was created, renamed or
// removed.
func Sync(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
