// The pages that search, follow and produce records.
