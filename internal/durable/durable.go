// Package durable replaces files so that they survive a crash or a power failure, and so that no
// reader sees a partial file.
package durable

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"
)

const (
	// stagingPrefix begins the name of a directory in which files are written before they get their
	// place. Each call has its own, so concurrent writers can't mix their content.
	stagingPrefix = ".muster-new-"

	// abandonedAfter is the age from which a staging directory must be left from a crash.
	abandonedAfter = 24 * time.Hour
)

// File is the new version of a file.
type File struct {
	Name  string // without a directory
	Mode  fs.FileMode
	Write func(io.Writer) error
}

// Bytes returns a [File.Write] for content that is in memory.
func Bytes(content []byte) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	}
}

// WriteFile calls [Replace] for a single file.
func WriteFile(path string, content []byte, mode fs.FileMode) error {
	dir, name := filepath.Split(path)
	return Replace(dir, nil, File{Name: name, Mode: mode, Write: Bytes(content)})
}

// Replace creates or replaces files in a directory. After a crash, each file has either its old or
// its new content. When Replace returns nil, the new content is on disk.
//
// It writes all files before it renames the first, so a full disk does not leave a new key beside
// an old certificate. If check is not nil, it gets the directory with the new files, and its error
// prevents the renames.
func Replace(dir string, check func(staging string) error, files ...File) error {
	// Paths are joined by hand, because filepath.Join removes "..", which is wrong after a link.
	const separator = string(filepath.Separator)
	if dir == "" {
		dir = "."
	}
	removeAbandoned(dir + separator)
	staging, err := os.MkdirTemp(dir, stagingPrefix)
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(staging) }()

	for _, f := range files {
		if err := f.create(staging + separator + f.Name); err != nil {
			return err
		}
	}
	if check != nil {
		if err := check(staging); err != nil {
			return err
		}
	}
	for _, f := range files {
		if err := os.Rename(staging+separator+f.Name, dir+separator+f.Name); err != nil {
			return err
		}
	}
	return Sync(dir)
}

func (f File) create(path string) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, f.Mode)
	if err != nil {
		return err
	}
	if err = f.Write(file); err == nil {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

// removeAbandoned removes what killed processes have left in a directory, whose path ends with a
// separator. Errors only leave it there.
func removeAbandoned(dir string) {
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), stagingPrefix) {
			continue
		}
		if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > abandonedAfter {
			_ = os.RemoveAll(dir + entry.Name())
		}
	}
}

// MkdirAll is like [os.MkdirAll], but the new directories survive a power failure.
func MkdirAll(dir string, mode fs.FileMode) error {
	var missing []string
	for path := filepath.Clean(dir); path != filepath.Dir(path); path = filepath.Dir(path) {
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			missing = append(missing, path)
		}
	}
	err := os.MkdirAll(dir, mode)
	for _, path := range missing {
		if err == nil {
			err = Sync(filepath.Dir(path))
		}
	}
	return err
}

// Sync makes the content of a file durable. For a directory, it makes the entries durable, which is
// needed after a file in it was created, renamed or removed. It does nothing where directories can't
// be synced: on Windows, and on some network file systems.
func Sync(path string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	if err = f.Sync(); errors.Is(err, syscall.EINVAL) {
		err = nil
	}
	return errors.Join(err, f.Close())
}
