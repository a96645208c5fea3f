package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// BecomeOwner makes a process of root continue as the owner of the data directory. Otherwise the
// owner, who usually runs the node, could not read the files that the process creates. If the
// directory does not exist, the process continues as the owner of its nearest existing parent. If
// the directory belongs to root and others may write there, as in volumes of containers, the
// process continues as the owner of the lock file.
//
// Root may lack the capability to change its user. The process then stays root. BecomeOwner returns
// an error instead if the files are private to another user, or if the directory contains a
// symbolic link, through which the owner could make root overwrite any file.
//
// Only the effective user and group of the process change.
// Call it before other goroutines depend on them.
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

	// The group is changed first, because only root may change it. A failure is ignored, because
	// the owner can read new files whatever their group is.
	group := os.Getegid()
	_ = syscall.Setegid(int(owner.Gid))
	if err = syscall.Seteuid(int(owner.Uid)); err == nil {
		return nil
	}

	_ = syscall.Setegid(group)
	privateToOtherUser := lock.Uid != 0 && lock.Mode&unix.S_IWGRP == 0
	if privateToOtherUser || hasLinks(path) {
		return fmt.Errorf("switch to the user that owns %s: %w; "+
			"run muster as user %d or with the CAP_SETUID capability", path, err, owner.Uid)
	}
	return nil
}

// hasLinks reports whether there is a symbolic link in a directory or below it.
func hasLinks(dir string) bool {
	entries, _ := os.ReadDir(dir) // Root can't follow links in a directory that it can't read.
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		if e.Type()&fs.ModeSymlink != 0 {
			return true
		}
		return e.IsDir() && hasLinks(filepath.Join(dir, e.Name()))
	})
}
