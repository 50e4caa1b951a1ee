//! Tests cold values against tables that keep everything in memory.
