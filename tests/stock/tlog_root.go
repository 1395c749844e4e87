// Prints the Merkle root of the entries that `tercet audit export --entries` wrote, as Go's checksum database computes it.
package main

import (
	"bufio"
	"encoding/hex"
	"fmt"
	"log"
	"os"

	"golang.org/x/mod/sumdb/tlog"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	var stored []tlog.Hash
	reader := tlog.HashReaderFunc(func(indexes []int64) (hashes []tlog.Hash, _ error) {
		for _, index := range indexes {
			hashes = append(hashes, stored[index])
		}
		return hashes, nil
	})
	size, lines := int64(0), bufio.NewScanner(os.Stdin)
	for ; lines.Scan(); size++ {
		entry, err := hex.DecodeString(lines.Text())
		must(err)
		hashes, err := tlog.StoredHashes(size, entry, reader)
		must(err)
		stored = append(stored, hashes...)
	}
	must(lines.Err())
	root, err := tlog.TreeHash(size, reader)
	must(err)
	fmt.Printf("%d %x\n", size, root[:])
}
