//! The floor of a downloaded byte's cost in single onion mode: the work that no service can avoid,
//! on batches of 64 kB that stay in the processor's cache.

use std::hint::black_box;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use rustbalance_circuit::cell::CELL_BYTES;
use rustbalance_circuit::crypto::{CipherBackend, RelayLayer, Run, Tag, VirtualHop, seal};
use rustbalance_circuit::message::{DATA_AT, DATA_BYTES_MAX};
use serde_json::{Value, json};

const CIRCUITS: usize = 4;
/// Cells of a circuit in a batch: what one SENDME acknowledges.
const RUN_CELLS: usize = 31;
const BATCH_CELLS: usize = CIRCUITS * RUN_CELLS;
const BATCH_BYTES: usize = BATCH_CELLS * CELL_BYTES;
/// Batches between two readings of the clock: well within a time slice of a busy CPU.
const TIMED_BATCHES: usize = 4;
/// Plaintext of a full TLS record.
const RECORD_BYTES: usize = 16 * 1024;

/// Measures each part for `span`. Returns the parts and their sum, in ns for a byte of payload.
pub(crate) fn measure(span: Duration) -> Result<Value> {
    let cells = cells(span)?;
    let tls = tls(span)?;
    let sockets = sockets(span)?;
    let sum = cells + tls + sockets;
    Ok(json!({ "ns_per_byte": sum, "cells": cells, "tls": tls, "sockets": sockets }))
}

/// One copy into cells, the client's layer and one relay's: the case `tor1/4/out` of
/// `crates/circuit/benches/floor.rs` with one relay.
fn cells(span: Duration) -> Result<f64> {
    let backend = CipherBackend::detect();
    let run = |index: usize| Run {
        hop: Box::new(VirtualHop::new(backend, &[index as u8; 128])),
        cells: index * RUN_CELLS..(index + 1) * RUN_CELLS,
        recognized: 0,
    };
    let mut runs: [Run; CIRCUITS] = std::array::from_fn(run);
    let mut layers = [1; CIRCUITS].map(|key| RelayLayer::tor1(backend, &[key; 72]));
    let mut cells = vec![[0; CELL_BYTES]; BATCH_CELLS];
    let mut tags = [Tag::default(); BATCH_CELLS];
    let payload = vec![[7; DATA_BYTES_MAX]; BATCH_CELLS];
    least_ns_per_byte(span, || {
        for (cell, payload) in cells.iter_mut().zip(black_box(&payload)) {
            cell[..DATA_AT].fill(0);
            cell[DATA_AT..].copy_from_slice(payload);
        }
        seal(&mut runs, &mut cells, &mut tags);
        for (layer, cells) in layers.iter_mut().zip(cells.chunks_mut(RUN_CELLS)) {
            layer.encrypt(black_box(cells));
        }
        Ok(())
    })
}

/// AES-256-GCM in place, on full records. The key protects nothing, so the nonce may repeat.
fn tls(span: Duration) -> Result<f64> {
    let failed = |_| anyhow!("AES-256-GCM has failed");
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &[1; 32]).map_err(failed)?);
    let mut batch = vec![7; BATCH_BYTES];
    least_ns_per_byte(span, || {
        for record in batch.chunks_mut(RECORD_BYTES) {
            let nonce = Nonce::assume_unique_for_key([0; 12]);
            let tag = key.seal_in_place_separate_tag(nonce, Aad::from([0; 5]), record);
            black_box(&tag.map_err(failed)?);
        }
        Ok(())
    })
}

/// One send and one receive over TCP on loopback. One thread does both, so nothing is woken.
fn sockets(span: Duration) -> Result<f64> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut sender = TcpStream::connect(listener.local_addr()?)?;
    let (mut receiver, _) = listener.accept()?;
    sender.set_nodelay(true)?;
    sender.set_nonblocking(true)?;
    let mut batch = vec![7; BATCH_BYTES];
    least_ns_per_byte(span, || {
        let mut at = 0;
        while at < BATCH_BYTES {
            let sent = match sender.write(&batch[at..]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
                sent => sent?,
            };
            receiver.read_exact(&mut batch[at..at + sent])?;
            at += sent;
        }
        Ok(())
    })
}

/// Returns the least time of a batch's byte, since whatever else runs on the CPU only adds to it.
fn least_ns_per_byte(span: Duration, mut batch: impl FnMut() -> Result<()>) -> Result<f64> {
    let started = Instant::now();
    let mut least = Duration::MAX;
    while least == Duration::MAX || started.elapsed() < span {
        let begun = Instant::now();
        (0..TIMED_BATCHES).try_for_each(|_| batch())?;
        least = least.min(begun.elapsed());
    }
    Ok(least.as_nanos() as f64 / (TIMED_BATCHES * BATCH_CELLS * DATA_BYTES_MAX) as f64)
}
