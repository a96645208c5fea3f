package checkpoint

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strings"
	"weak"

	"go.etcd.io/bbolt"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
)

// The buckets of a checkpoint. Every value starts with its CRC32C. In the buckets with numbered items, the keys are 8 bytes
// long, in big-endian order.
//
//	meta         header
//	registry     the index and time of each service under its name and a zero byte, followed by its instances under the
//	             same key and their ID
//	maintenance  the retained maintenances, with keys like those of instances
//	restore      the numbered chunks of a restore, and its ID and the last result under the key "meta"
//	idempotency  numbered records, and the next number under the key "next"
//	history      numbered transitions, and the next number under the key "next"
//	events       the events of the cluster under the key "events"
const (
	headerBucket      = "meta"
	headerKey         = "header"
	registryBucket    = "registry"
	retainedBucket    = "maintenance"
	restoreBucket     = "restore"
	restoreMetaKey    = "meta"
	idempotencyBucket = "idempotency"
	historyBucket     = "history"
	eventsBucket      = "events"
	eventsKey         = "events"
	nextKey           = "next"
)

const (
	// format is the version of the checkpoint's format.
	format = 1

	// minReader is the lowest format whose readers understand the checkpoint. If new commands store data that older versions
	// of muster would lose, increase format, and write it as the new minReader once store.State.Commands includes such commands.
	// Until then, a node can be downgraded.
	minReader = 1
)

// header is JSON, so that all later versions can read it.
type header struct {
	Format    int    `json:"format"`
	MinReader int    `json:"min_reader"`
	ClusterID string `json:"cluster_id"`
	Index     uint64 `json:"index"`
	Term      uint64 `json:"term"`
	StateHash string `json:"state_hash"`
	Instances int    `json:"instances"`
	Commands  int    `json:"commands"`
}

func encodeHeader(s store.State) ([]byte, error) {
	b, err := json.Marshal(header{
		Format: format, MinReader: minReader, ClusterID: s.ClusterID, Index: s.Index, Term: s.Term,
		StateHash: s.Hash.String(), Instances: s.Registry.Len(), Commands: s.Commands,
	})
	return codec.AppendChecksummed(nil, b), err
}

func decodeHeader(value []byte) (h header, err error) {
	b, err := codec.VerifyChecksum(value)
	if err == nil {
		err = json.Unmarshal(b, &h)
	}
	if err != nil {
		return h, fmt.Errorf("%w: header: %w", ErrCorrupt, err)
	}
	if h.MinReader > format {
		return h, fmt.Errorf("%w: it needs a muster that reads format %d, and this one reads format %d: use a newer muster",
			ErrNewerFormat, h.MinReader, format)
	}
	return h, nil
}

func serviceKey(service string) []byte { return append([]byte(service), 0) }

func instanceKey(service, id string) []byte { return append(serviceKey(service), id...) }

func numberKey(number uint64) []byte { return binary.BigEndian.AppendUint64(nil, number) }

// put writes a value with its checksum.
func put(bucket *bbolt.Bucket, key, value []byte) error {
	return bucket.Put(key, codec.AppendChecksummed(nil, value))
}

func getNumber(value []byte) (uint64, error) {
	b, err := codec.VerifyChecksum(value)
	if err == nil && len(b) != 8 {
		err = fmt.Errorf("a number has %d bytes instead of 8", len(b))
	}
	if err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(b), nil
}

// encodeService returns the index and the time of a service's last change, in 8 bytes each.
func encodeService(s *catalog.Service) []byte {
	return binary.BigEndian.AppendUint64(numberKey(s.Index()), uint64(s.ChangedAt()))
}

// savedService identifies the version of a service in the file. The weak pointers do not keep it in memory: after a deployment,
// the previous versions of all instances would need as much memory as the current ones.
type savedService struct {
	name      string
	index     uint64
	version   weak.Pointer[catalog.Service]
	instances []savedInstance // sorted by ID
}

type savedInstance struct {
	id      string
	version weak.Pointer[registry.Instance]
}

func (s *savedService) key() string { return s.name }
func (i savedInstance) key() string { return i.id }

func instanceID(i *registry.Instance) string { return i.ID }

// saveRegistry writes the differences between the saved services and a state. It is fast if they share most services and
// instances in memory.
func saveRegistry(bucket *bbolt.Bucket, old []*savedService, next *catalog.State) error {
	for was, is := range store.Merge(old, next.Services(), (*savedService).key, (*catalog.Service).Name) {
		var err error
		switch {
		case is == nil:
			err = bucket.Delete(serviceKey(was.name))
		case was == nil:
			was = &savedService{name: is.Name()}
			err = put(bucket, serviceKey(is.Name()), encodeService(is))
		case was.version.Value() == is:
			continue
		case was.index != is.Index():
			err = put(bucket, serviceKey(is.Name()), encodeService(is))
		}
		if err != nil {
			return err
		}
		for saved, i := range store.Merge(was.instances, instances(is), savedInstance.key, instanceID) {
			if i == nil {
				err = bucket.Delete(instanceKey(was.name, saved.id))
			} else if saved.version.Value() != i {
				err = put(bucket, instanceKey(was.name, i.ID), codec.AppendInstance(nil, i))
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// savedServices describes a state that was saved or loaded. It uses what is still valid of the previous description.
func savedServices(old []*savedService, state *catalog.State) []*savedService {
	all := make([]*savedService, 0, len(old))
	for was, is := range store.Merge(old, state.Services(), (*savedService).key, (*catalog.Service).Name) {
		switch {
		case is == nil:
			continue
		case was == nil:
			was = &savedService{}
		case was.version.Value() == is:
			all = append(all, was)
			continue
		}
		next := &savedService{strings.Clone(is.Name()), is.Index(), weak.Make(is), make([]savedInstance, 0, is.Len())}
		for saved, i := range store.Merge(was.instances, is.Instances(), savedInstance.key, instanceID) {
			if i != nil && saved.version.Value() != i {
				saved = savedInstance{strings.Clone(i.ID), weak.Make(i)}
			}
			if i != nil {
				next.instances = append(next.instances, saved)
			}
		}
		all = append(all, next)
	}
	return all
}

func instances(s *catalog.Service) iter.Seq[*registry.Instance] {
	if s == nil {
		return func(func(*registry.Instance) bool) {}
	}
	return s.Instances()
}

// registryLoader builds a state from the records of the registry bucket.
type registryLoader struct {
	txn     *catalog.Txn
	hash    codec.Hash
	count   int
	service string // of the last service record
	index   uint64 // of this service
}

func (l *registryLoader) load(key, value []byte) error {
	service, id, _ := bytes.Cut(key, []byte{0})
	b, err := codec.VerifyChecksum(value)
	if err != nil {
		return err
	}
	if len(id) == 0 {
		if len(b) != 16 {
			return fmt.Errorf("a service has %d bytes instead of 16", len(b))
		}
		l.service, l.index = string(service), binary.BigEndian.Uint64(b)
		l.txn.SetTime(registry.Time(binary.BigEndian.Uint64(b[8:])).Time())
		return nil
	}
	i, err := codec.DecodeInstance(b)
	if err != nil {
		return err
	}
	if i.Service != l.service || i.Service != string(service) || i.ID != string(id) {
		return fmt.Errorf("instance %q of service %q is misplaced", i.ID, i.Service)
	}
	l.txn.Restore(i)
	l.txn.RestoreServiceIndex(i.Service, l.index)
	l.hash.Add(i)
	l.count++
	return nil
}

func (l *registryLoader) loadRetained(bucket *bbolt.Bucket) error {
	var all []*catalog.RetainedMaintenance
	err := bucket.ForEach(func(key, value []byte) error {
		b, err := codec.VerifyChecksum(value)
		if err != nil {
			return err
		}
		m, err := codec.DecodeRetained(b)
		if err == nil && retainedKey(m) != string(key) {
			err = fmt.Errorf("the maintenance of instance %q of service %q is misplaced", m.ID, m.Service)
		}
		all = append(all, m)
		return err
	})
	l.txn.RestoreRetained(all)
	l.hash.AddAll(codec.RetainedHash(all))
	return err
}

func retainedKey(m *catalog.RetainedMaintenance) string { return string(instanceKey(m.Service, m.ID)) }

func saveRetained(tx *bbolt.Tx, old, next []*catalog.RetainedMaintenance) error {
	bucket, err := tx.CreateBucketIfNotExists([]byte(retainedBucket))
	if err != nil || slices.Equal(old, next) {
		return err
	}
	for was, is := range store.Merge(old, slices.Values(next), retainedKey, retainedKey) {
		if is == nil {
			err = bucket.Delete(instanceKey(was.Service, was.ID))
		} else if is != was {
			err = put(bucket, instanceKey(is.Service, is.ID), codec.AppendRetained(nil, is))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func saveRing[T any](tx *bbolt.Tx, name string, old, next store.Ring[T], encode func([]byte, *T) []byte) error {
	bucket, err := tx.CreateBucketIfNotExists([]byte(name))
	if err != nil {
		return err
	}
	for number, item := range old.Changes(next) {
		if item == nil {
			err = bucket.Delete(numberKey(number))
		} else {
			err = put(bucket, numberKey(number), encode(nil, item))
		}
		if err != nil {
			return err
		}
	}
	return put(bucket, []byte(nextKey), numberKey(next.Next()))
}

// loadRing calls add for every item. It returns the number of the next item.
func loadRing[T any](
	bucket *bbolt.Bucket, maxItems int, decode func([]byte) (*T, error), add func(number uint64, item *T),
) (next uint64, err error) {
	if next, err = getNumber(bucket.Get([]byte(nextKey))); err != nil {
		return 0, err
	}
	count := 0
	err = bucket.ForEach(func(key, value []byte) error {
		if string(key) == nextKey {
			return nil
		}
		if count++; len(key) != 8 || binary.BigEndian.Uint64(key) >= next || count > maxItems {
			return fmt.Errorf("the key %q is invalid", key)
		}
		b, err := codec.VerifyChecksum(value)
		if err != nil {
			return err
		}
		item, err := decode(b)
		if err == nil {
			add(binary.BigEndian.Uint64(key), item)
		}
		return err
	})
	return next, err
}

func loadIdempotency(bucket *bbolt.Bucket) (r store.IdempotencyRecords, err error) {
	add := func(number uint64, item *codec.IdempotencyRecord) { r, _ = r.SkipTo(number).Add(item) }
	next, err := loadRing(bucket, store.MaxIdempotencyRecords, codec.DecodeIdempotencyRecord, add)
	return r.SkipTo(next), err
}

func loadHistory(bucket *bbolt.Bucket) (h store.History, err error) {
	add := func(number uint64, t *codec.Transition) { h = h.SkipTo(number).Add(t, *t.Cause) }
	next, err := loadRing(bucket, store.MaxTransitions+store.MaxUpdates, codec.DecodeTransition, add)
	return h.SkipTo(next), err
}

func saveEvents(tx *bbolt.Tx, events store.ClusterEvents) error {
	bucket, err := tx.CreateBucketIfNotExists([]byte(eventsBucket))
	if err != nil {
		return err
	}
	value := codec.AppendChecksummed(nil, events.Encode())
	if bytes.Equal(bucket.Get([]byte(eventsKey)), value) {
		return nil
	}
	return bucket.Put([]byte(eventsKey), value)
}

func loadEvents(bucket *bbolt.Bucket) (store.ClusterEvents, error) {
	b, err := codec.VerifyChecksum(bucket.Get([]byte(eventsKey)))
	if err != nil {
		return store.ClusterEvents{}, err
	}
	return store.DecodeClusterEvents(b)
}

type restoreMeta struct {
	ID   string              `json:"id"`
	Last store.RestoreResult `json:"last"`
}

// saveRestore writes only chunks that were not saved before, because a restore can have hundreds of megabytes.
func saveRestore(tx *bbolt.Tx, old, next store.RestoreStaging) error {
	bucket, err := tx.CreateBucketIfNotExists([]byte(restoreBucket))
	if err != nil {
		return err
	}
	saved := 0
	for saved < min(len(old.Chunks()), len(next.Chunks())) && sameMemory(old.Chunks()[saved], next.Chunks()[saved]) {
		saved++
	}
	for n := saved; n < len(old.Chunks()); n++ {
		if err := bucket.Delete(numberKey(uint64(n))); err != nil {
			return err
		}
	}
	for n := saved; n < len(next.Chunks()); n++ {
		if err := put(bucket, numberKey(uint64(n)), next.Chunks()[n]); err != nil {
			return err
		}
	}
	meta, err := json.Marshal(restoreMeta{next.ID(), next.LastResult()})
	if err != nil {
		return err
	}
	return put(bucket, []byte(restoreMetaKey), meta)
}

func sameMemory(a, b []byte) bool { return len(a) == len(b) && len(a) > 0 && &a[0] == &b[0] }

func loadRestore(bucket *bbolt.Bucket) (s store.RestoreStaging, err error) {
	b, err := codec.VerifyChecksum(bucket.Get([]byte(restoreMetaKey)))
	if err != nil {
		return s, err
	}
	var meta restoreMeta
	if err := json.Unmarshal(b, &meta); err != nil {
		return s, err
	}
	s = s.Finish(meta.Last)
	err = bucket.ForEach(func(key, value []byte) error {
		if string(key) == restoreMetaKey {
			return nil
		}
		chunk, err := codec.VerifyChecksum(value)
		s = s.Add(meta.ID, bytes.Clone(chunk))
		return err
	})
	return s, err
}

// load reads a state. Everything is compared with the hash and the count in the header.
func load(tx *bbolt.Tx) (s store.State, headerValue []byte, err error) {
	buckets := map[string]*bbolt.Bucket{}
	for _, name := range []string{
		headerBucket, registryBucket, retainedBucket, restoreBucket, idempotencyBucket, historyBucket, eventsBucket,
	} {
		if buckets[name] = tx.Bucket([]byte(name)); buckets[name] == nil {
			return s, nil, fmt.Errorf("%w: the bucket %q is missing", ErrCorrupt, name)
		}
	}
	headerValue = bytes.Clone(buckets[headerBucket].Get([]byte(headerKey)))
	h, err := decodeHeader(headerValue)
	if err != nil {
		return s, nil, err
	}
	s = store.State{ClusterID: h.ClusterID, Index: h.Index, Term: h.Term, Commands: h.Commands}
	l := registryLoader{txn: catalog.NewState().Txn()}
	err = buckets[registryBucket].ForEach(l.load)
	if err == nil {
		err = l.loadRetained(buckets[retainedBucket])
	}
	if err == nil {
		s.Restore, err = loadRestore(buckets[restoreBucket])
	}
	if err == nil {
		s.Idempotency, err = loadIdempotency(buckets[idempotencyBucket])
	}
	if err == nil {
		s.History, err = loadHistory(buckets[historyBucket])
	}
	if err == nil {
		s.Events, err = loadEvents(buckets[eventsBucket])
	}
	if err != nil {
		return s, nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	s.Hash = l.hash
	s.Hash.AddAll(s.Restore.Hash())
	s.Hash.AddAll(s.Idempotency.Hash())
	s.Hash.AddAll(s.History.Hash())
	s.Hash.AddAll(s.Events.Hash())
	if l.count != h.Instances || s.Hash.String() != h.StateHash {
		return s, nil, fmt.Errorf("%w: the file has %d instances and the hash %s instead of %d instances and the hash %s",
			ErrCorrupt, l.count, s.Hash, h.Instances, h.StateHash)
	}
	l.txn.FinishRestore(h.Index)
	s.Registry = l.txn.Commit()
	return s, headerValue, nil
}
