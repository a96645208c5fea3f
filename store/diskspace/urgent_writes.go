package diskspace

import (
	"sync"
	"time"

	"github.com/musterhq/muster/store/diskclaim"
)

const (
	// The floor is 1/floorDivisor of the reserve, within these bounds; see [Usage.Floor].
	floorDivisor = 8
	minFloor     = 1 << 20
	maxFloor     = 32 << 20

	// settleTime is how long it can take until a measurement shows all that a write has used. The
	// checkpoint of the state follows the log by up to 30 s, and another node reports its
	// measurement a few seconds late.
	settleTime = 35 * time.Second
)

// Floor returns the free bytes that neither urgent writes nor snapshots may use. A node must exit
// if it can't write its log or its checkpoint, and Raft writes to the log even without clients.
func (u Usage) Floor() uint64 { return min(max(u.Reserve/floorDivisor, minFloor), maxFloor) }

// ForNextSnapshot returns the free bytes that a snapshot needs if the newest one has this size.
func ForNextSnapshot(newest int64) int64 { return newest * 3 / 2 }

// Budget decides which urgent writes may use the reserve. The measured free space is not enough for
// that, because a fast client could fill the disk between two measurements. So a budget also counts
// the claims that it has granted recently.
//
// A request counts the recent claims of its service twice. So however fast one service writes, it
// leaves as much as it has taken, and the others can still take their instances out.
//
// The zero value is ready for use. Its methods are safe for concurrent use.
type Budget struct {
	mu            sync.Mutex
	recent        []grant           // the oldest first
	added, copied uint64            // the sums of recent
	byService     map[string]uint64 // the part of added that each service has claimed
}

type grant struct {
	at            time.Time
	service       string
	added, copied uint64
}

// Grant reports whether a claim fits on each of the disks, and counts it if so. Given the size of
// the newest snapshot, it leaves room for the next one, because only a snapshot lets the log reuse
// its space. But it leaves no more than the claims take, so that a snapshot that is larger than the
// reserve does not stop all writes.
func (b *Budget) Grant(c diskclaim.Claim, newestSnapshot int64, disks []Usage) bool {
	if c.Urgency == diskclaim.NotUrgent {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.forgetSettled()

	unsettled := b.added + c.Added + min(b.copied+c.Copied, c.State)
	needed := unsettled + min(uint64(ForNextSnapshot(newestSnapshot)), unsettled)
	for _, disk := range disks {
		left := disk.Floor()
		if c.Urgency == diskclaim.UrgentRequest {
			left += disk.Floor() + b.byService[c.Service]
		}
		if disk.Free < left+needed {
			return false
		}
	}
	if b.byService == nil {
		b.byService = map[string]uint64{}
	}
	b.byService[c.Service] += c.Added
	b.recent = append(b.recent, grant{at: time.Now(), service: c.Service, added: c.Added, copied: c.Copied})
	b.added += c.Added
	b.copied += c.Copied
	return true
}

func (b *Budget) forgetSettled() {
	for len(b.recent) > 0 && time.Since(b.recent[0].at) >= settleTime {
		settled := b.recent[0]
		b.added -= settled.added
		b.copied -= settled.copied
		b.byService[settled.service] -= settled.added
		if b.byService[settled.service] == 0 {
			delete(b.byService, settled.service)
		}
		b.recent = b.recent[1:]
	}
}
