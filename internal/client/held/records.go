package held

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/durable"
	"github.com/musterhq/muster/registry"
)

// maxRecords limits the files that rejected versions leave behind.
const maxRecords = 32

// Records remembers on disk which versions were held, so that a restart during an outage does not
// release them. Each version of a service has a file with the state of its rollout, because two
// versions that run side by side can share a directory. The zero value remembers nothing.
type Records struct{ dir string }

// RecordsBeside returns the records that belong to the cache file of a client, which can be "".
func RecordsBeside(cacheFile string) Records {
	if cacheFile == "" {
		return Records{}
	}
	return Records{cacheFile + ".held"}
}

func (r Records) path(own *registry.Instance) string {
	sum := sha256.Sum256([]byte(own.Service + "\x00" + own.Version()))
	return filepath.Join(r.dir, fmt.Sprintf("%x", sum[:16]))
}

// load returns "" if there is no record. A record that can't be understood still holds its version.
func (r Records) load(own *registry.Instance) registry.RolloutState {
	if r.dir == "" {
		return ""
	}
	switch content, err := os.ReadFile(r.path(own)); {
	case errors.Is(err, fs.ErrNotExist):
		return ""
	case string(content) == string(registry.RolloutRunning):
		return registry.RolloutRunning
	}
	return registry.RolloutRolledBack
}

// Set records the state of the rollout that holds an instance. An empty state erases the record.
func (r Records) Set(own *registry.Instance, state registry.RolloutState) error {
	switch {
	case r.load(own) == state, r.dir == "":
		return nil
	case state == "":
		return errors.Join(os.Remove(r.path(own)), durable.Sync(r.dir))
	}
	if err := durable.MkdirAll(r.dir, 0o700); err != nil {
		return err
	}
	if err := durable.WriteFile(r.path(own), []byte(state), 0o600); err != nil {
		return err
	}
	return r.removeOldest()
}

func (r Records) removeOldest() error {
	files, err := os.ReadDir(r.dir)
	writtenAt := func(file fs.DirEntry) time.Time {
		if info, err := file.Info(); err == nil {
			return info.ModTime()
		}
		return time.Time{}
	}
	slices.SortFunc(files, func(a, b fs.DirEntry) int { return writtenAt(b).Compare(writtenAt(a)) })
	for _, file := range files[min(len(files), maxRecords):] {
		err = errors.Join(err, os.Remove(filepath.Join(r.dir, file.Name())))
	}
	return err
}
