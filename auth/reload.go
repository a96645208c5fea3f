package auth

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/textfile"
)

// ReloadInterval is how often nodes and clients read their files again.
const ReloadInterval = time.Second

// Files holds a value that was read from files. It compares their content and not their
// modification times, so it also notices a swap of symbolic links. Its methods are safe for
// concurrent use.
type Files[T any] struct {
	paths    []string
	optional []string // the paths that may be missing; the content of a missing file is nil
	parse    func(contents [][]byte) (*T, error)
	current  atomic.Pointer[T]
	failure  atomic.Value // the error message of the last reload; "" if it has succeeded

	mu       sync.Mutex
	contents [][]byte // of the current value
}

// FileError means that a file with credentials is missing, unreadable or invalid. A later try may
// succeed, because another program often delivers these files.
type FileError struct{ Err error }

func (e *FileError) Error() string { return e.Err.Error() }

func (e *FileError) Unwrap() error { return e.Err }

// openFiles reads the files. The function parse gets their contents in the order of the paths.
func openFiles[T any](parse func(contents [][]byte) (*T, error), paths ...string) (*Files[T], error) {
	return openWithOptional(parse, paths, nil)
}

// openWithOptional is like [openFiles], with further files that may be missing.
func openWithOptional[T any](
	parse func(contents [][]byte) (*T, error),
	required, optional []string,
) (*Files[T], error) {
	f := &Files[T]{paths: slices.Concat(required, optional), optional: optional, parse: parse}
	if _, err := f.load(); err != nil {
		return nil, &FileError{Err: err}
	}
	for _, path := range f.paths {
		if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
			f.paths = nil // This turns Reload off, because a pipe can be read only once.
		}
	}
	return f, nil
}

// Get returns the current value, which must not be changed. Each change of the files gives a new
// pointer. If f is nil, the value is nil.
func (f *Files[T]) Get() *T {
	if f == nil {
		return nil
	}
	return f.current.Load()
}

// Reload reads the files again, and reports whether the value has changed. If they are broken, it
// logs that once and keeps the value. It does nothing if f is nil.
func (f *Files[T]) Reload(log *slog.Logger) (changed bool) {
	if f == nil || f.paths == nil {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	changed, err := f.load()
	if err != nil {
		if err.Error() != f.failure.Swap(err.Error()) {
			log.Warn("failed to reload file, keeping previous contents", "error", err)
		}
		return false
	}
	f.failure.Store("")
	if changed {
		log.Info("reloaded changed files", "files", f.paths)
	}
	return changed
}

func (f *Files[T]) reloadError() string {
	message, _ := f.failure.Load().(string)
	return message
}

func (f *Files[T]) load() (changed bool, err error) {
	contents := make([][]byte, len(f.paths))
	for n, path := range f.paths {
		contents[n], err = textfile.ReadFile(path)
		missingOptional := errors.Is(err, os.ErrNotExist) && slices.Contains(f.optional, path)
		if err != nil && !missingOptional {
			return false, err
		}
	}
	if slices.EqualFunc(contents, f.contents, bytes.Equal) {
		return false, nil
	}
	value, err := f.parse(contents)
	if err != nil {
		return false, err
	}
	f.contents = contents
	f.current.Store(value)
	return true, nil
}

// inFile adds the path of a file to an error about its content. It returns nil for nil.
func inFile(path string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", path, err)
}
